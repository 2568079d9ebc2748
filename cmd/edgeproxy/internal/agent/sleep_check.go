package agent

import (
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

// A port is hollow if it closes new connections without a byte, as Docker's does before the app listens. A plain TCP check
// passes then, so the agent also opens a connection and waits.
//
// Docker opens the port before the container has a network. A connection in that time hangs for a second, until ARP is
// repeated, and so do those that follow it. So the short wait is only for a port that the agent has left alone until
// its start command had ended.
const (
	shortHollowWait = 50 * time.Millisecond
	longHollowWait  = 1500 * time.Millisecond

	// commandPatience is the time for which the agent leaves an open port alone while the start command runs.
	commandPatience = 2 * time.Second
)

// probe has the results of the test for a hollow port. Each failed check resets it.
type probe struct {
	isSolid  bool // it is not hollow
	wasEarly bool // the agent has connected before a start command had ended
}

// check returns the result of the agent's health check. During a change it asks for the next one.
func (s *sleeper) check() wake.Check {
	a := s.agent
	if s.state.IsStopping() || s.state.IsStarting() && !s.isStillClosed() {
		a.checker.Hurry([]string{a.id})
	}
	state := a.healthState()
	if !state.Up || s.state.IsAwake() {
		s.readiness.pause()
	}
	switch {
	case !state.Up:
		s.probe = probe{}
		return s.lastFailure()
	case s.state.IsAwake():
		return wake.Passes
	case s.mayBeHollow(state.Since):
		return wake.Closed
	}
	return s.readiness.check(s.state.IsStarting() || s.state.IsStopping())
}

// lastFailure returns how the agent's health check has failed. It is safe for concurrent use.
func (s *sleeper) lastFailure() wake.Check {
	a := s.agent
	switch err := a.checker.LastFailure(a.id); {
	case errors.Is(err, syscall.ECONNREFUSED):
		return wake.Closed
	case sys.IsExhausted(err): // the fault is the agent's
		return wake.Silent
	case checker.IsConnectError(err) && !a.checkedAddr().Addr().IsLoopback(): // at a loopback address, the backlog is full
		return wake.Unreachable
	case err == nil, errors.Is(err, checker.ErrTimeout):
		return wake.Silent
	}
	return wake.Fails
}

// hasStartEnded reports whether the start command has ended, and the agent waits for its effect.
func (s *sleeper) hasStartEnded() bool { return s.state.IsStarting() && s.awaitedStart == nil }

// isStillClosed reports whether a check would be in vain. Checks keep a distance, so one that comes too early delays the next.
func (s *sleeper) isStillClosed() bool {
	if !s.hasStartEnded() || s.agent.healthState().Up || !errors.Is(s.agent.checker.LastFailure(s.agent.id), syscall.ECONNREFUSED) {
		return false
	}
	conn, err := s.dial()
	if err == nil {
		conn.Close()
	}
	return err != nil
}

// mayBeHollow reports whether a backend that has passed its check since a time may not be up yet.
func (s *sleeper) mayBeHollow(since time.Time) bool {
	isPlainTCP := s.agent.cfg.Check.Kind == mesh.CheckTCP && !s.agent.sendsRequests()
	if !isPlainTCP || s.probe.isSolid || s.state.IsStopping() {
		return false
	}
	if s.state.IsStarting() && !s.hasStartEnded() && time.Since(since) < commandPatience {
		return true
	}
	s.probe.wasEarly = s.probe.wasEarly || !s.hasStartEnded()
	wait := shortHollowWait
	if s.probe.wasEarly {
		wait = longHollowWait
	}
	s.probe.isSolid = s.staysOpen(wait)
	return !s.probe.isSolid
}

// staysOpen reports whether a new connection gets a byte, or is still open after the wait.
func (s *sleeper) staysOpen(wait time.Duration) bool {
	conn, err := s.dial()
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetReadDeadline(time.Now().Add(wait)) // fails only if conn is closed
	_, err = conn.Read(make([]byte, 1))
	return err == nil || errors.Is(err, os.ErrDeadlineExceeded)
}

func (s *sleeper) dial() (net.Conn, error) {
	return net.DialTimeout("tcp", s.agent.checkedAddr().String(), time.Second)
}

// describeCheck returns why the check still fails after the start command, or "".
func (s *sleeper) describeCheck() string {
	why := s.readiness.whyNot()
	if state := s.agent.healthState(); !state.Up {
		why = state.Why
	}
	if why == "" || !s.hasStartEnded() || s.start.err != nil {
		return ""
	}
	return "the check of " + s.agent.checkedAddr().String() + " fails: " + why
}
