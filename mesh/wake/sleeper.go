package wake

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	// A backend whose start has failed gets this time to come up. It doubles with each failure in a row.
	minStartPause = 5 * time.Second
	maxStartPause = 5 * time.Minute

	// minStopTime is the least time for a stop. Docker takes 10 s for a container that ignores SIGTERM.
	minStopTime = 15 * time.Second
)

// Check is the result of the agent's health check.
type Check uint8

const (
	Silent Check = iota // there is no response: the backend is busy, or its machine is off
	Closed              // nothing listens
	Fails               // the response is wrong
	Passes
)

// Action is what the agent must do after Sleeper.Advance.
type Action uint8

const (
	Nothing      Action = iota
	RunStart            // and call Ended when the command has ended
	RunStop             // the same
	LeaveCommand        // warn that the command goes on after its work
	EndStop             // kill the stop command if it still runs, and warn that it has failed
	EndBoth             // kill the commands that still run, after a failed start
)

type phase uint8

const (
	asleep phase = iota
	starting
	failed // after a start
	awake
	leaving
	resetting // leaving, for a backend that cannot serve
	stopping
)

// Sleeper is the state of one backend in its agent. It trusts the check and not its own last command, because others
// start and stop backends too. It is not safe for concurrent use.
//
// A new Sleeper knows of no command that an earlier agent has left running. Agents wait for their stop command before they
// end, so only a kill leaves one. It also does not stop what an earlier start has left running without an open port.
type Sleeper struct {
	idleTime time.Duration
	wait     time.Duration // the queue timeout of the app, from the last step

	phase   phase
	step    Step      // that Advance has yet to take
	resetAt time.Time // when to stop what a crash or a failed start has left running; zero: never
	command command   // while it starts or stops

	failures int    // of starts, in a row
	failure  string // describes the last of them
}

// command is a start or a stop that is under way.
type command struct {
	began       time.Time
	agreesSince time.Time // since when the check has shown its effect; zero if it does not
	hasEnded    bool
	err         error
	output      string
}

// NewSleeper returns the state of a backend that sleeps after it was unused for idleTime.
func NewSleeper(idleTime time.Duration) *Sleeper {
	return &Sleeper{idleTime: idleTime, wait: DefaultWait}
}

// Failing returns the value for Registration.Failing, or "" if the health check decides.
func (s *Sleeper) Failing() string {
	state := mesh.Asleep
	switch s.phase {
	case awake:
		return ""
	case failed:
		return s.failure
	case starting:
		state = mesh.Starting
	}
	if s.failure == "" {
		return state
	}
	return state + ": " + s.failure
}

// Question returns what the agent must ask a POP, or "" if nothing.
func (s *Sleeper) Question() Question {
	switch s.phase {
	case awake:
		return MaySleep
	case leaving:
		return MayStop
	case resetting:
		return MayReset
	case asleep:
		return MustStart
	}
	return ""
}

// IsAwake reports whether the backend has come up, and was not told to stop since.
func (s *Sleeper) IsAwake() bool { return s.phase == awake || s.phase == leaving }

// IsStarting reports whether the agent waits for the effect of its start command.
func (s *Sleeper) IsStarting() bool { return s.phase == starting }

// IsStopping reports whether the agent waits for the effect of its stop command.
func (s *Sleeper) IsStopping() bool { return s.phase == stopping }

// Told records a POP's response to the present Question. wait is the queue timeout of the app.
func (s *Sleeper) Told(step Step, wait time.Duration) { s.step, s.wait = step, cmp.Or(wait, s.wait) }

// Ended records that the latest command has ended. err is nil for the exit code 0.
func (s *Sleeper) Ended(err error) { s.command.hasEnded, s.command.err = true, err }

// SetOutput records the end of what the latest command has written so far.
func (s *Sleeper) SetOutput(text string) { s.command.output = text }

// Advance follows the latest result of the check. Call it after Told and Ended, and a few times a second.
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
	}
	return s.whileDown(check, step, now)
}

func (s *Sleeper) whileRunning(check Check, step Step, now time.Time) Action {
	switch {
	case check == Closed:
		s.phase, s.resetAt = asleep, now.Add(s.idleTime) // not at once, because the backend may be restarting
	case step == Sleep:
		s.phase = leaving
	case step == Start:
		s.phase = awake
	case step == Stop:
		return s.run(stopping, RunStop, now)
	}
	return Nothing
}

func (s *Sleeper) whileDown(check Check, step Step, now time.Time) Action {
	mustReset := !s.resetAt.IsZero() && !now.Before(s.resetAt)
	switch {
	case check == Passes:
		s.setAwake()
	case check == Fails && s.phase == asleep && s.failure == "":
		s.setAwake() // it was started by other means, and is broken
	case step == Start:
		return s.run(starting, RunStart, now)
	case step == Stop:
		return s.run(stopping, RunStop, now)
	case mustReset:
		s.phase = resetting
	}
	return Nothing
}

func (s *Sleeper) whileStarting(check Check, now time.Time) Action {
	c := &s.command
	agreesFor := c.agreesFor(check == Passes, now)
	switch {
	case c.err != nil:
		s.fail(c.err.Error(), 0, now)
	case check == Passes && c.hasEnded:
		s.setAwake()
	case agreesFor > s.wait/3:
		s.setAwake()
		return LeaveCommand
	case check != Passes && now.Sub(c.began) > s.wait:
		s.fail(fmt.Sprintf("not up after %g s", s.wait.Seconds()), s.idleTime, now)
	}
	return Nothing
}

// whileStopping gives up early enough for a client that came just after the stop began.
func (s *Sleeper) whileStopping(check Check, now time.Time) Action {
	c := &s.command
	isClosedForLong := c.agreesFor(check == Closed, now) > s.wait/3
	givesUp := c.err != nil || now.Sub(c.began) > max(s.wait*2/3, minStopTime)
	switch {
	case givesUp && check != Closed:
		return s.failStop(now)
	case givesUp, isClosedForLong, c.hasEnded && (check == Closed || check == Silent):
		return s.finishStop()
	}
	return Nothing
}

func (s *Sleeper) finishStop() Action {
	s.phase = asleep
	switch {
	case s.failure != "":
		return EndBoth
	case !s.command.hasEnded:
		return LeaveCommand
	}
	return Nothing
}

// failStop keeps the backend awake. One that has never come up cannot serve, so it sleeps, and is stopped again later.
func (s *Sleeper) failStop(now time.Time) Action {
	if s.failure != "" {
		s.phase, s.resetAt = asleep, now.Add(s.idleTime)
		return EndBoth
	}
	s.setAwake()
	return EndStop
}

// agreesFor records whether the check shows the effect of the command, and returns for how long it has.
func (c *command) agreesFor(agrees bool, now time.Time) time.Duration {
	if !agrees {
		c.agreesSince = time.Time{}
		return 0
	}
	c.agreesSince = cmp.Or(c.agreesSince, now)
	return now.Sub(c.agreesSince)
}

func (s *Sleeper) run(next phase, action Action, now time.Time) Action {
	s.phase, s.command, s.resetAt = next, command{began: now}, time.Time{}
	return action
}

func (s *Sleeper) setAwake() { s.phase, s.resetAt, s.failures, s.failure = awake, time.Time{}, 0, "" }

// fail records a failed start. The backend gets at least minPause to come up all the same.
func (s *Sleeper) fail(cause string, minPause time.Duration, now time.Time) {
	pause := max(loops.BackoffAfter(s.failures, minStartPause, maxStartPause), minPause)
	s.phase, s.resetAt, s.failure = failed, now.Add(pause), describeFailure(cause, s.command.output)
	s.failures++
}

// describeFailure returns the cause of a failed start, and as many of the output's last words as fit into a row.
func describeFailure(cause, output string) string {
	text := mesh.StartFailed + " (" + cause + ")"
	room := mesh.MaxFailing - len(mesh.Starting+": "+text+": ")
	words := strings.Fields(output)
	for len(words) > 1 && len(strings.Join(words, " ")) > room {
		words = words[1:]
	}
	if len(words) == 0 {
		return text
	}
	return text + ": " + strings.Join(words, " ")
}
