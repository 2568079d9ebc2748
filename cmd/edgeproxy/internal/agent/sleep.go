package agent

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/rs/zerolog"
)

const (
	watchInterval  = 250 * time.Millisecond // between two looks at the result of the check
	changeInterval = 20 * time.Millisecond  // the same during a start or a stop
)

// Sleep lets an agent stop its backend while no POP needs it. The commands are for /bin/sh. They are all that the agent
// ever runs, and get nothing from the mesh.
type Sleep struct {
	Start, Stop string
	After       time.Duration // for which the backend must be unused

	InheritsCheck bool // the HTTP health check of the backend or its service shows when it is ready
}

// sleeper carries out the decisions of a wake.Sleeper. It runs in its own goroutine.
type sleeper struct {
	agent     *Agent
	cfg       Sleep
	log       zerolog.Logger
	state     *wake.Sleeper
	poller    poller
	probe     probe
	readiness *readiness
	lock      stopLock

	start, stop               *command // the latest of each kind, or nil
	awaitedStart, awaitedStop *command // the same, until state knows of their end
}

func newSleeper(a *Agent) (*sleeper, error) {
	if a.checker == nil {
		return nil, errors.New("a backend that sleeps needs a health check, which shows when it has started: leave out --check off")
	}
	pops, err := dialPOPs(a.cfg) // those of the agent are not safe for concurrent use
	for _, pop := range pops.clients {
		pop.SetDialer(pollDialer)
	}
	cfg := *a.cfg.Sleep
	return &sleeper{agent: a, cfg: cfg, log: a.log, state: wake.NewSleeper(cfg.After), poller: poller{agent: a, pops: pops},
		readiness: newReadiness(), lock: newStopLock(a.id, a.addr.String())}, err
}

// beginSleep runs the sleeper until stop is called. The first registration has its state already.
func (a *Agent) beginSleep(ctx context.Context) (stop func()) {
	s := a.sleeper
	stopChecks := runChecks(ctx, s.readiness.checker)
	a.updateReadiness(ctx)
	a.updateCheck(ctx)
	if left := s.lock.adopt(); left != nil {
		s.log.Info().Msg("waiting for the stop command of an earlier agent")
		s.stop, s.awaitedStop = left, left
		s.state.AdoptStop(time.Now())
	}
	s.advance()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { s.run(ctx) })
	return func() {
		cancel()
		running.Wait()
		stopChecks()
	}
}

// run follows the check and the POPs until ctx ends. It then finishes a stop that is under way, or the next agent could
// send clients to the backend just before it ends.
func (s *sleeper) run(ctx context.Context) {
	for s.awaitNews(ctx) {
		s.advance()
	}
	s.poller.close()
	if s.state.IsStopping() {
		s.log.Info().Msg("waiting for the stop command before the agent ends")
	}
	for s.state.IsStopping() {
		s.awaitEvent(context.WithoutCancel(ctx), nil)
		s.advance()
	}
}

// awaitNews asks a POP, and waits for the next event. It returns false if ctx ends.
func (s *sleeper) awaitNews(ctx context.Context) bool {
	s.awaitEvent(ctx, s.poller.follow(ctx, s.state.Question(), s.state.StopFailure()))
	return ctx.Err() == nil
}

// awaitEvent waits for a step, the end of a command, or the next look at the check.
func (s *sleeper) awaitEvent(ctx context.Context, steps <-chan api.SleepStep) {
	pause := watchInterval
	if s.state.IsStarting() || s.state.IsStopping() {
		pause = changeInterval
	}
	select {
	case <-ctx.Done():
	case step := <-steps:
		s.poller.stop()
		s.state.Told(step.Do, time.Duration(step.Wait)*time.Millisecond)
	case <-s.awaitedStart.done():
		s.state.StartEnded(s.start.err)
		s.awaitedStart = nil
	case <-s.awaitedStop.done():
		s.state.StopEnded(s.stop.stopResult())
		s.awaitedStop = nil
	case <-time.After(pause):
	}
}

// advance takes the next step, and reports a new state to the POP.
func (s *sleeper) advance() {
	before, wasStopping := s.state.Failing(), s.state.IsStopping()
	if s.state.IsStarting() || wasStopping {
		s.state.SetOutput(cmp.Or(s.start.lastOutput(), s.describeCheck()), s.stop.lastOutput())
	}
	s.act(s.state.Advance(s.check(), time.Now()))
	if wasStopping && !s.state.IsStopping() && s.state.StopFailure() != "" {
		s.log.Warn().Str("failure", s.state.StopFailure()).Msg("cannot stop the backend")
	}
	s.agent.SetFailing(s.state.Failing())
	if s.state.Failing() == before {
		return
	}
	s.agent.ReportNow()
	if strings.HasPrefix(s.state.Failing(), mesh.StartFailed) {
		s.log.Warn().Str("failing", s.state.Failing()).Msg("cannot start the backend")
	}
}

func (s *sleeper) act(action wake.Action) {
	switch action {
	case wake.RunStart:
		s.log.Info().Msg("running the start command")
		s.start = runCommand(s.cfg.Start, nil)
		s.awaitedStart = s.start
	case wake.RunStop:
		s.log.Info().Msg("running the stop command")
		s.stop.kill() // the last one may hang after its work
		s.stop = runCommand(s.cfg.Stop, s.lock.take())
		s.awaitedStop = s.stop
	case wake.KillStop:
		s.stop.kill()
	case wake.KillBoth:
		s.start.kill()
		s.stop.kill()
	case wake.WarnOfCommand:
		s.log.Warn().Msg("the start or stop command goes on after its work, which delays clients: make it end, for example with & after a server")
	case wake.WarnOfOpenPort:
		s.log.Warn().Msg("the port is still open after the stop command, which delays clients: if that command freezes the backend, give --check http")
	}
}
