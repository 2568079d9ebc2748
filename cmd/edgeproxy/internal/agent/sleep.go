package agent

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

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
}

// sleeper carries out the decisions of a wake.Sleeper. It runs in its own goroutine.
type sleeper struct {
	agent  *Agent
	cfg    Sleep
	log    zerolog.Logger
	state  *wake.Sleeper
	poller poller
	probe  probe

	start, stop *command // the latest of each kind, or nil
	awaited     *command // the one whose end state has yet to learn, or nil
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
	for s.awaitNews(ctx) {
		s.advance()
	}
	if s.state.IsStopping() {
		s.log.Info().Msg("waiting for the stop command before the agent ends")
	}
	for s.state.IsStopping() {
		s.awaitNews(context.WithoutCancel(ctx))
		s.advance()
	}
}

// awaitNews waits for a step, the end of a command, or the next look at the check. It returns false if ctx ends.
func (s *sleeper) awaitNews(ctx context.Context) bool {
	pause := watchInterval
	if s.state.IsStarting() || s.state.IsStopping() {
		pause = changeInterval
	}
	select {
	case <-ctx.Done():
	case step := <-s.poller.follow(ctx, s.state.Question()):
		s.poller.stop()
		s.state.Told(step.Do, time.Duration(step.Wait)*time.Millisecond)
	case <-s.awaited.done():
		s.state.Ended(s.awaited.err)
		s.awaited = nil
	case <-time.After(pause):
	}
	return ctx.Err() == nil
}

// advance takes the next step, and reports a new state to the POP.
func (s *sleeper) advance() {
	before := s.state.Failing()
	if s.state.IsStarting() {
		s.state.SetOutput(cmp.Or(s.start.lastOutput(), s.describeCheck()))
	}
	s.act(s.state.Advance(s.check(), time.Now()))
	if !s.state.IsStarting() && !s.state.IsStopping() {
		s.awaited = nil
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
		s.start = runCommand(s.cfg.Start)
		s.awaited = s.start
	case wake.RunStop:
		s.log.Info().Msg("running the stop command")
		s.stop.kill() // the last one may hang after its work
		s.stop = runCommand(s.cfg.Stop)
		s.awaited = s.stop
	case wake.LeaveCommand:
		s.log.Warn().Msg("the start or stop command goes on after its work, which delays clients: make it end, for example with & after a server")
	case wake.EndStop:
		s.log.Warn().Str("result", s.stop.result()).Msg("the stop command has not stopped the backend, so it stays awake")
		s.stop.kill()
	case wake.EndBoth:
		s.start.kill()
		s.stop.kill()
	}
}
