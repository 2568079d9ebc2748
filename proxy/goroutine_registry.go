package proxy

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// registry holds every session that is being relayed, for the tasks that need all of
// them: timeouts, byte counts, the end of a drain. One regular pass over them replaces
// two timers a connection and a clock reading for every byte.
type registry struct {
	nextShard atomic.Uint32
	shards    [16]struct {
		mu    sync.Mutex
		first *session
		_     [48]byte // one cache line for each shard
	}
}

func (r *registry) add(c *session) {
	c.shard = r.nextShard.Add(1) % uint32(len(r.shards))
	s := &r.shards[c.shard]
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.next = s.first; c.next != nil {
		c.next.prev = c
	}
	s.first = c
}

func (r *registry) remove(c *session) {
	s := &r.shards[c.shard]
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.prev != nil {
		c.prev.next = c.next
	} else {
		s.first = c.next
	}
	if c.next != nil {
		c.next.prev = c.prev
	}
	c.prev, c.next = nil, nil
}

// each calls fn for every session. fn runs under a shard's lock, so it must not add or
// remove sessions.
func (r *registry) each(fn func(*session)) {
	for i := range r.shards {
		s := &r.shards[i]
		s.mu.Lock()
		for c := s.first; c != nil; c = c.next {
			fn(c)
		}
		s.mu.Unlock()
	}
}

// sweeper is the goroutine that checks all sessions while any listener is served.
type sweeper struct {
	mu    sync.Mutex
	users int
	stop  chan struct{}
	ended chan struct{}
}

// startSweeping checks every session regularly until done is called.
func (s *Server) startSweeping() (done func()) {
	w := &s.sweeper
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.users++; w.users == 1 {
		stop, ended := make(chan struct{}), make(chan struct{})
		w.stop, w.ended = stop, ended
		go func() {
			defer close(ended)
			s.sweepUntil(stop)
		}()
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.users--; w.users == 0 {
			close(w.stop)
			<-w.ended
		}
	}
}

func (s *Server) sweepUntil(stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case now := <-time.After(loops.UntilTick(s.settings.Load().sweepInterval())):
			settings := s.settings.Load()
			s.sessions.each(func(c *session) { c.check(now, settings) })
		}
	}
}

// sweepInterval returns the time between two passes. A timeout is late by at most twice
// that, changed Settings and byte counts by at most once.
func (s *Settings) sweepInterval() time.Duration {
	shortest := s.IdleTimeout
	if s.LingerTimeout > 0 {
		shortest = min(shortest, s.LingerTimeout)
	}
	return min(max(shortest/8, 10*time.Millisecond), time.Second)
}

// check reports a session's bytes and ends it if it was idle for too long or the client
// is gone. Idle time begins when a pass notices the last byte, which is after the byte moved,
// so no timeout is early. It uses the monotonic clock: setting the machine's time ends no
// session. A half-closed session is reset: the side that waits for an answer must not take the
// timeout for the end of the answer.
func (c *session) check(now time.Time, settings *Settings) {
	if c.http != nil {
		c.checkHTTP(now)
		return
	}
	c.reportAge(now)
	half := c.openDirections.Load() < 2
	if moved := c.reportBytes(); moved || half != c.halfClosed || c.lastActive.IsZero() {
		c.halfClosed, c.lastActive = half, time.Now()
	}
	c.up.readAgainAtUrgentData()
	c.down.readAgainAtUrgentData()
	quiet := now.Sub(c.lastActive)
	c.checkWait(c.up.bytes.Load(), c.down.bytes.Load(), max(quiet, 0))
	switch {
	case c.up.srcFailed():
		c.end(endClientReset, true)
	case half && settings.LingerTimeout > 0 && quiet > settings.LingerTimeout:
		c.end(endLinger, true)
	case quiet > c.service.idleTimeout(settings):
		c.end(endIdle, half)
	}
}
