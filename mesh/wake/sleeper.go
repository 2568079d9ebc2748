package wake

import (
	"cmp"
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file is the state machine of an agent. docs/internals/sleep.md has it as a table.

const (
	// A backend whose start has failed gets this time to come up. It doubles with each failure in a row.
	minStartPause = 5 * time.Second
	maxStartPause = 5 * time.Minute

	// minStopTime is the least time for a stop. Docker takes 10 s for a container that ignores SIGTERM.
	minStopTime = 15 * time.Second

	// routingTime is the part of the queue timeout that is left to clients after a start command that does not end.
	routingTime = 5 * time.Second
)

// Check is the result of the agent's health check.
type Check uint8

const (
	Silent      Check = iota // there is a connection, but no response: the backend is busy or frozen
	Closed                   // nothing listens
	Unreachable              // another machine neither accepts nor refuses the connection, so it may be off
	Fails                    // the response is wrong
	Passes
)

// IsDown reports whether the check got no connection.
func (c Check) IsDown() bool { return c == Closed || c == Unreachable }

// Action is what the agent must do after Sleeper.Advance.
type Action uint8

const (
	Nothing        Action = iota
	RunStart              // and call StartEnded when the command has ended
	RunStop               // the same with StopEnded
	KillStop              // it has taken too long
	KillBoth              // kill the commands that still run, after a failed start
	WarnOfCommand         // it goes on after its work
	WarnOfOpenPort        // the check still passes after a stop that has succeeded
)

type phase uint8

const (
	asleep    phase = iota
	lingering       // asleep, although the check passes after a stop
	starting
	failed // after a start
	awake
	leaving
	resetting // leaving, for a backend that cannot serve
	stopping
)

// Sleeper is the state of one backend in its agent. It follows both its commands and the check, because others start
// and stop backends too. It is not safe for concurrent use.
//
// A new Sleeper does not stop what an earlier agent's start has left running without an open port.
type Sleeper struct {
	idleTime time.Duration
	wait     time.Duration // the queue timeout of the app, from the last step

	phase   phase
	step    Step      // that Advance has yet to take
	resetAt time.Time // when to stop what a crash or a failed command has left running; zero: never

	start, stop  command // the latest of each
	isForeground bool    // the start command still ran when the last stop began, so it is the server itself
	repeatsStart bool    // an earlier stop has ended during this start, which may therefore have done nothing

	startFailures int    // in a row
	startFailure  string // describes the last of them
	stopFailure   string
}

// NewSleeper returns the state of a backend that sleeps after it was unused for idleTime.
func NewSleeper(idleTime time.Duration) *Sleeper {
	return &Sleeper{idleTime: idleTime, wait: DefaultWait}
}

// AdoptStop makes a new Sleeper wait for the stop command of an earlier agent. Call StopEnded with nil when that has ended.
func (s *Sleeper) AdoptStop(now time.Time) { s.runStop(now) }

// Failing returns the value for Registration.Failing, or "" if the health check decides.
func (s *Sleeper) Failing() string {
	state := mesh.Asleep
	switch s.phase {
	case awake:
		return ""
	case failed:
		return s.startFailure
	case starting:
		state = mesh.Starting
	}
	if s.startFailure == "" {
		return state
	}
	return state + ": " + s.startFailure
}

// StopFailure returns why the last stop has left the backend running, or "" if it has not.
func (s *Sleeper) StopFailure() string { return s.stopFailure }

// Question returns what the agent must ask a POP.
func (s *Sleeper) Question() Question {
	switch s.phase {
	case awake:
		return MaySleep
	case leaving:
		return MayStop
	case resetting:
		return MayReset
	case asleep, lingering:
		return MustStart
	}
	return Busy
}

// IsAwake reports whether the backend has come up, and was not told to stop since.
func (s *Sleeper) IsAwake() bool { return s.phase == awake || s.phase == leaving }

// IsStarting reports whether the agent waits for the effect of its start command.
func (s *Sleeper) IsStarting() bool { return s.phase == starting }

// IsStopping reports whether the agent waits for the effect of its stop command.
func (s *Sleeper) IsStopping() bool { return s.phase == stopping }

// Told records a POP's response to the present Question. wait is the queue timeout of the app.
func (s *Sleeper) Told(step Step, wait time.Duration) { s.step, s.wait = step, cmp.Or(wait, s.wait) }

// StartEnded records that the latest start command has ended. err is nil for the exit code 0.
func (s *Sleeper) StartEnded(err error) { s.start.isRunning, s.start.err = false, err }

// StopEnded is the same for the stop command. With ErrNotNow, the backend stays awake and nothing has failed.
func (s *Sleeper) StopEnded(err error) {
	s.repeatsStart = s.phase == starting && s.stop.isRunning
	s.stop.isRunning, s.stop.err = false, err
}

// SetOutput records the end of what the latest commands have written so far.
func (s *Sleeper) SetOutput(start, stop string) { s.start.output, s.stop.output = start, stop }

// Advance follows the latest result of the check. Call it after each event, and a few times a second.
func (s *Sleeper) Advance(check Check, now time.Time) Action {
	step := s.step
	s.step = ""
	switch s.phase {
	case awake, leaving:
		return s.whileRunning(check, step, now)
	case starting:
		return s.whileStarting(check, now)
	case stopping:
		return s.whileStopping(check, now)
	case lingering:
		return s.whileLingering(check, step, now)
	}
	return s.whileDown(check, step, now)
}

func (s *Sleeper) whileRunning(check Check, step Step, now time.Time) Action {
	switch {
	case check.IsDown():
		s.phase, s.stopFailure = asleep, ""
		s.resetAt = now.Add(s.idleTime) // not at once, because the backend may be restarting
	case step == Sleep:
		s.phase = leaving
	case step == Start:
		s.phase = awake
	case step == Stop:
		return s.runStop(now)
	}
	return Nothing
}

func (s *Sleeper) whileDown(check Check, step Step, now time.Time) Action {
	switch {
	case check == Passes:
		s.setAwake()
	case check == Fails && s.phase == asleep && s.startFailure == "":
		s.setAwake() // it was started by other means, and is broken
	case step == Start:
		return s.runStart(now)
	case step == Stop:
		return s.runStop(now)
	case s.mustReset(now):
		s.phase = resetting
	}
	return Nothing
}

func (s *Sleeper) mustReset(now time.Time) bool { return !s.resetAt.IsZero() && !now.Before(s.resetAt) }

// whileLingering ignores a check that passes. The kernel accepts connections for a frozen process, and systemd and
// Docker finish a stop whose command was killed.
func (s *Sleeper) whileLingering(check Check, step Step, now time.Time) Action {
	switch {
	case step == Start:
		return s.runStart(now)
	case check.IsDown():
		s.phase, s.resetAt, s.stopFailure = asleep, time.Time{}, ""
	case s.mustReset(now):
		return s.runStop(now) // no POP has used the backend since they allowed the last stop
	}
	return Nothing
}

func (s *Sleeper) whileStarting(check Check, now time.Time) Action {
	c, passes := &s.start, check == Passes
	passesFor, took := c.agreesFor(passes, now), now.Sub(c.began)
	isLastMoment := took > max(s.wait-routingTime, s.wait*2/3)
	willNotEnd := s.isForeground && passesFor > s.wait/3
	switch {
	case !passes && !c.isRunning && s.repeatsStart:
		return s.runStart(now)
	case c.err != nil:
		s.failStart(c.err.Error(), 0, now)
	case passes && !c.isRunning:
		s.setAwake()
	case passes && isLastMoment, willNotEnd:
		s.setAwake()
		return WarnOfCommand
	case took > s.wait:
		s.failStart(fmt.Sprintf("not up after %g s", s.wait.Seconds()), s.idleTime, now)
	}
	return Nothing
}

// whileStopping gives up early enough for a client that came just after the stop began.
func (s *Sleeper) whileStopping(check Check, now time.Time) Action {
	c, limit := &s.stop, max(s.wait*2/3, minStopTime)
	isDownForLong := c.agreesFor(check.IsDown(), now) > s.wait/3
	givesUp := c.err != nil || now.Sub(c.began) > limit
	hasSucceeded := !c.isRunning && c.err == nil
	switch {
	case isDownForLong, check.IsDown() && givesUp, check.IsDown() && hasSucceeded, check == Silent && hasSucceeded:
		return s.finishStop()
	case !givesUp:
		return Nothing
	case check == Passes && hasSucceeded:
		s.phase, s.stopFailure = lingering, ""
		return WarnOfOpenPort
	}
	s.stopFailure = c.describeStop(limit)
	return s.failStop(now)
}

func (s *Sleeper) finishStop() Action {
	s.phase, s.stopFailure = asleep, ""
	switch {
	case s.startFailure != "":
		return s.killBoth()
	case s.stop.isRunning:
		return WarnOfCommand
	}
	return Nothing
}

func (s *Sleeper) failStop(now time.Time) Action {
	switch {
	case s.startFailure != "": // it has never come up, so it cannot serve
		s.phase, s.resetAt = asleep, now.Add(s.idleTime)
		return s.killBoth()
	case s.stop.isRunning:
		s.phase, s.resetAt, s.stop.isRunning = lingering, now.Add(s.idleTime), false
		return KillStop
	}
	s.setAwake()
	return Nothing
}

func (s *Sleeper) killBoth() Action {
	s.start.isRunning, s.stop.isRunning = false, false
	return KillBoth
}

func (s *Sleeper) runStart(now time.Time) Action {
	s.phase, s.resetAt, s.repeatsStart = starting, time.Time{}, false
	s.start = command{began: now, isRunning: true}
	return RunStart
}

func (s *Sleeper) runStop(now time.Time) Action {
	s.phase, s.resetAt, s.isForeground = stopping, time.Time{}, s.start.isRunning && s.startFailure == ""
	s.stop = command{began: now, isRunning: true}
	return RunStop
}

func (s *Sleeper) setAwake() {
	s.phase, s.resetAt, s.startFailures, s.startFailure = awake, time.Time{}, 0, ""
}

// failStart records a failed start. The backend gets at least minPause to come up all the same.
func (s *Sleeper) failStart(cause string, minPause time.Duration, now time.Time) {
	pause := max(loops.BackoffAfter(s.startFailures, minStartPause, maxStartPause), minPause)
	s.phase, s.resetAt, s.startFailure = failed, now.Add(pause), s.start.describe(mesh.StartFailed, cause)
	s.startFailures++
}
