package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
)

// acceptFrom serves the connections of a listener until ctx ends, then closes the listener.
func (s *Server) acceptFrom(ctx context.Context, ln *net.TCPListener, cl *clientListener) error {
	defer ln.Close()
	woken := make(chan struct{})
	stopWatching := context.AfterFunc(ctx, func() { _ = ln.SetDeadline(pastDeadline); close(woken) })
	err := s.acceptAll(ctx, ln, cl)
	if !stopWatching() {
		<-woken // acceptBacklog sets another deadline
	}
	if err == nil && !s.listeners.isDetached(cl.primary) {
		s.acceptBacklog(ln, cl)
	}
	return err
}

// acceptAll serves every connection until ctx ends.
func (s *Server) acceptAll(ctx context.Context, ln *net.TCPListener, cl *clientListener) error {
	pause := pauser{log: s.log}
	for ctx.Err() == nil {
		if s.isFull() {
			s.Metrics.acceptPauses.Add(1)
			s.countShortage(errTooManyConns)
			pause.wait(ctx, errTooManyConns)
			continue
		}
		conn, err := ln.AcceptTCP()
		switch {
		case err == nil:
			pause.reset()
			s.serve(cl, conn)
		case errors.Is(err, os.ErrDeadlineExceeded) && ctx.Err() != nil:
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("cannot accept connections on %s: %w", ln.Addr(), err)
		default:
			// EMFILE, ENFILE, ENOBUFS, ECONNABORTED and others may be gone at the next
			// try. Open connections go on meanwhile.
			s.Metrics.acceptErrors.Add(1)
			s.countShortage(err)
			pause.wait(ctx, err)
		}
	}
	return nil
}

// acceptBacklog serves the connections that clients see as established, or will see so
// when the answer to their SYN arrives: closing the listener would reset them. It
// returns when no connection has arrived for backlogGrace, after maxBacklogTime, or on Kill.
func (s *Server) acceptBacklog(ln *net.TCPListener, cl *clientListener) {
	if err := blockNewConnections(ln); err != nil {
		s.log.Debug().Err(err).Msg("cannot block new connections before closing the listener, some client connections may be reset")
	}
	const step = backlogGrace / 20
	end := time.Now().Add(maxBacklogTime)
	for quiet := time.Duration(0); quiet < backlogGrace && time.Now().Before(end) && !s.isFull(); quiet += step {
		select {
		case <-s.killed:
			return
		default:
		}
		_ = ln.SetDeadline(time.Now().Add(step))
		conn, err := ln.AcceptTCP()
		switch {
		case err == nil:
			allowAnyTTL(conn)
			s.serve(cl, conn)
			quiet = 0
		case !errors.Is(err, os.ErrDeadlineExceeded):
			<-time.After(step) // EMFILE and the like: try again
		}
	}
}

// isFull reports whether MaxConnections connections are open, or another one would lack descriptors.
func (s *Server) isFull() bool {
	limit := s.settings.Load().MaxConnections
	return limit > 0 && s.Active() >= int64(limit) || !s.hasDescriptors(2)
}

// serve hands the connection to an idle worker, or starts one.
func (s *Server) serve(cl *clientListener, conn *net.TCPConn) {
	s.Metrics.begin()
	select {
	case cl.jobs <- conn:
	default:
		cl.serving.Go(func() { s.runWorker(cl, conn) })
	}
}

// runWorker handles a connection, then waits for others. A dial needs a deep stack, and
// growing a new one for every connection costs as much as the dial's own code.
func (s *Server) runWorker(cl *clientListener, conn *net.TCPConn) {
	for ok := true; ok; {
		s.handle(cl, conn)
		if cl.idle.Add(1) > maxIdleWorkers {
			cl.idle.Add(-1)
			return
		}
		conn, ok = <-cl.jobs
		cl.idle.Add(-1)
	}
}

// pauser waits between failed accepts, longer each time. It logs at most once a second.
type pauser struct {
	log     zerolog.Logger
	delay   time.Duration
	warning loops.Throttle
}

func (p *pauser) reset() { p.delay = 0 }

func (p *pauser) wait(ctx context.Context, err error) {
	if errors.Is(err, syscall.ECONNABORTED) {
		return // the client has gone; no resource is short
	}
	loops.Sleep(ctx, p.nextDelay(err))
}

// nextDelay returns the time to wait after err, and logs err.
func (p *pauser) nextDelay(err error) time.Duration {
	p.delay = loops.NextBackoff(p.delay, 5*time.Millisecond, 500*time.Millisecond)
	if p.warning.Allow(time.Now(), time.Second) {
		p.log.Warn().Err(err).Dur("pause_ms", p.delay).Msg("cannot accept connections, pausing")
	}
	return p.delay
}

const (
	backlogGrace   = 200 * time.Millisecond // longer than most handshakes take
	maxBacklogTime = 5 * time.Second        // in case new connections cannot be blocked and keep arriving
)

// maxIdleWorkers is the maximum number of idle workers that a listener keeps.
const maxIdleWorkers = 64

var errTooManyConns = errors.New("this POP is at its connection limit (set by max_connections, or by ulimit -n)")
