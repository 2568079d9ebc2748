package agent

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/rs/zerolog"
)

const (
	watchInterval  = 250 * time.Millisecond // between two looks at the result of the check
	changeInterval = 20 * time.Millisecond  // the same during a start or a stop

	// hollowTime is the time within which a published port without its app closes a connection.
	hollowTime = 50 * time.Millisecond
)

// Sleep lets an agent stop its backend while no POP needs it. The commands are for /bin/sh. They are all that the agent
// ever runs, and get nothing from the mesh.
type Sleep struct {
	Start, Stop string
	After       time.Duration // for which the backend must be unused
}

// sleeper carries out the decisions of a wake.Sleeper. It runs in its own goroutine.
type sleeper struct {
	agent  *Agent
	cfg    Sleep
	log    zerolog.Logger
	state  *wake.Sleeper
	poller poller

	start, stop *command // the latest of each kind, or nil
	awaited     *command // the one whose end state has yet to learn, or nil
}

func newSleeper(a *Agent) (*sleeper, error) {
	if a.checker == nil {
		return nil, errors.New("a backend that sleeps needs a health check, which shows when it has started: leave out --check off")
	}
	pops, err := dialPOPs(a.cfg) // those of the agent are not safe for concurrent use
	cfg := *a.cfg.Sleep
	return &sleeper{agent: a, cfg: cfg, log: a.log, state: wake.NewSleeper(cfg.After), poller: poller{agent: a, pops: pops}}, err
}

// beginSleep runs the sleeper until stop is called. The first registration has its state already.
func (a *Agent) beginSleep(ctx context.Context) (stop func()) {
	a.updateCheck(ctx)
	a.sleeper.advance()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { a.sleeper.run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// run follows the check and the POPs until ctx ends. It then finishes a stop that is under way, or the next agent could
// send clients to the backend just before it ends.
func (s *sleeper) run(ctx context.Context) {
	defer s.poller.close()
	for ctx.Err() == nil || s.state.IsStopping() {
		pause, done := watchInterval, ctx.Done()
		if s.state.IsStarting() || s.state.IsStopping() {
			pause, done = changeInterval, nil
		}
		select {
		case <-done:
			return
		case step := <-s.poller.follow(ctx, s.state.Question()):
			s.poller.stop()
			s.state.Told(step.Do, time.Duration(step.Wait)*time.Millisecond)
		case <-s.awaited.done():
			s.state.Ended(s.awaited.err)
			s.awaited = nil
		case <-time.After(pause):
		}
		s.advance()
	}
}

// advance takes the next step, and reports a new state to the POP.
func (s *sleeper) advance() {
	before := s.state.Failing()
	if s.state.IsStarting() {
		s.state.SetOutput(s.start.lastOutput())
	}
	s.act(s.state.Advance(s.check(), time.Now()))
	if !s.state.IsStarting() && !s.state.IsStopping() {
		s.awaited = nil
	}
	s.agent.SetFailing(s.state.Failing())
	if s.state.Failing() != before {
		s.agent.ReportNow()
	}
}

func (s *sleeper) act(action wake.Action) {
	switch action {
	case wake.RunStart:
		s.log.Info().Msg("running the start command")
		s.start = runCommand(s.cfg.Start)
		s.awaited = s.start
	case wake.RunStop:
		s.log.Info().Msg("running the stop command")
		s.stop.kill() // the last one may hang after its work
		s.stop = runCommand(s.cfg.Stop)
		s.awaited = s.stop
	case wake.LeaveCommand:
		s.log.Warn().Msg("the command goes on after its work, which delays clients: make it end, or add & to it")
	case wake.EndStop:
		s.log.Warn().Str("output", api.PlainReason(s.stop.lastOutput())).Msg("the stop command has failed or takes too long, so the backend stays awake")
		s.stop.kill()
	case wake.EndBoth:
		s.start.kill()
		s.stop.kill()
	}
}

// check returns the result of the agent's health check. During a change it asks for the next one.
func (s *sleeper) check() wake.Check {
	a := s.agent
	if s.state.IsStopping() || s.state.IsStarting() && !s.isRefused() {
		a.checker.Hurry([]string{a.id})
	}
	state, err := a.healthState(), a.checker.LastFailure(a.id)
	switch {
	case state.Up && !s.state.IsAwake() && !s.state.IsStopping() && s.isHollow():
		return wake.Closed
	case state.Up:
		return wake.Passes
	case errors.Is(err, syscall.ECONNREFUSED):
		return wake.Closed
	case !state.Known, errors.Is(err, checker.ErrTimeout), errors.Is(err, syscall.EHOSTUNREACH):
		return wake.Silent
	}
	return wake.Fails
}

// isRefused reports whether the port is still closed. Checks keep a distance, so one that comes too early delays the next.
func (s *sleeper) isRefused() bool {
	if !errors.Is(s.agent.checker.LastFailure(s.agent.id), syscall.ECONNREFUSED) {
		return false
	}
	conn, err := s.dial()
	if err == nil {
		conn.Close()
	}
	return err != nil
}

// isHollow reports whether the port closes a new connection at once, as Docker's does before the app listens. Only a plain
// TCP check passes then.
func (s *sleeper) isHollow() bool {
	if s.agent.sendsRequests() || s.agent.cfg.Check.Kind != mesh.CheckTCP {
		return false
	}
	conn, err := s.dial()
	if err != nil {
		return true
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(hollowTime)) // fails only if conn is closed
	_, err = conn.Read(make([]byte, 1))
	return err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
}

func (s *sleeper) dial() (net.Conn, error) {
	return net.DialTimeout("tcp", s.agent.checkedAddr().String(), time.Second)
}
