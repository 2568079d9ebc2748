package proxy

import (
	"net"
	"sync"
	"testing"
	"time"
)

// stalls measures for how long this process got no processor, so that a busy machine
// does not fail tests of how fast things happen.
type stalls struct {
	mu       sync.Mutex
	lastSeen time.Time
	longest  time.Duration
}

const stallInterval = 5 * time.Millisecond

func watchStalls(t testing.TB) *stalls {
	s := &stalls{lastSeen: time.Now()}
	stop := make(chan struct{})
	var watching sync.WaitGroup
	watching.Go(func() {
		tick := time.NewTicker(stallInterval)
		defer tick.Stop()
		for {
			select {
			case <-stop:
				return
			case <-tick.C:
				s.worst()
			}
		}
	})
	t.Cleanup(func() { close(stop); watching.Wait() })
	return s
}

// worst records that the process runs, and returns its longest stall. That includes one which has just ended.
func (s *stalls) worst() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	s.longest, s.lastSeen = max(s.longest, now.Sub(s.lastSeen)-stallInterval), now
	return s.longest
}

// checkAtMost checks that something took no longer than limit, apart from the machine's stalls.
func (s *stalls) checkAtMost(t testing.TB, elapsed, limit time.Duration) {
	t.Helper()
	if worst := s.worst(); elapsed > limit+10*worst {
		t.Errorf("took %v, want at most %v; the machine has stalled for %v", elapsed, limit, worst)
	}
}

// checkTimeout checks that a connection ended after the timeout and at most half as
// late again. Its idle time began between earliest and latest.
func (s *stalls) checkTimeout(t testing.TB, timeout time.Duration, earliest, latest time.Time) {
	t.Helper()
	now := time.Now()
	if elapsed := now.Sub(earliest); elapsed < timeout {
		t.Errorf("ended after %v, want no earlier than %v", elapsed, timeout)
	}
	s.checkAtMost(t, now.Sub(latest), timeout*3/2+100*time.Millisecond)
}

// trickle writes a byte regularly for the length and reads it at the other end. It
// returns the time before the last write.
func (s *stalls) trickle(t testing.TB, from, to *net.TCPConn, every, length time.Duration) (last time.Time) {
	t.Helper()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for end := time.Now().Add(length); time.Now().Before(end); <-tick.C {
		last = time.Now()
		var got [1]byte
		_, err := from.Write([]byte("x"))
		if err == nil {
			_, err = to.Read(got[:])
		}
		switch worst := s.worst(); {
		case err == nil:
		case worst > every:
			t.Skipf("bytes could not be sent every %v: the machine has stalled for %v", every, worst)
		default:
			t.Fatalf("read %q, %v; want a byte every %v to keep the connection", got, err, every)
		}
	}
	return last
}

// A connection without traffic is closed with a FIN on both sides.
func caseIdleTimeout(t *testing.T, start starter) {
	m := watchStalls(t)
	const timeout = 2 * time.Second // the question must arrive in this time
	b := newBackend(t, nil)
	r := start(t, setup{IdleTimeout: timeout, targets: b.targets()})
	client, server := pair(t, r, b)
	earliest := time.Now()
	send(t, client, "question")
	expect(t, server, "question")
	latest := time.Now()
	expectEOF(t, client)
	m.checkTimeout(t, timeout, earliest, latest)
	expectEOF(t, server)
	r.expectEnd(t, 1, endIdle)
}

// The same if bytes are in flight and neither side reads.
func caseIdleTimeoutBlocked(t *testing.T, start starter) {
	const timeout = 800 * time.Millisecond
	b := newBackend(t, nil)
	r := start(t, setup{IdleTimeout: timeout, targets: b.targets()})
	client, server := pair(t, r, b)
	// These fail if filling the buffers takes longer than the timeout.
	_, _ = fill(client, newStream(1))
	_, _ = fill(server, newStream(2))
	r.expectEnd(t, 1, endIdle)
	r.waitIdle(t)
}

// A byte in either direction keeps a connection open.
func caseIdleActivity(t *testing.T, start starter) {
	m := watchStalls(t)
	const timeout = 300 * time.Millisecond
	b := newBackend(t, nil)
	r := start(t, setup{IdleTimeout: timeout, targets: b.targets()})
	client, server := pair(t, r, b)
	m.trickle(t, client, server, timeout/3, 3*timeout)
	earliest := m.trickle(t, server, client, timeout/3, 3*timeout)
	latest := time.Now()
	expectEOF(t, client)
	m.checkTimeout(t, timeout, earliest, latest)
	r.expectEnd(t, 1, endIdle)
}

// After a half-close a connection may be silent only for the linger timeout. Otherwise
// it may be silent for longer.
func caseLingerTimeout(t *testing.T, start starter) {
	m := watchStalls(t)
	const timeout = 400 * time.Millisecond
	b := newBackend(t, nil)
	r := start(t, setup{LingerTimeout: timeout, targets: b.targets()})
	whole, wholeServer := pair(t, r, b)
	for i, clientFirst := range []bool{true, false} {
		first, second := pair(t, r, b)
		if !clientFirst {
			first, second = second, first
		}
		earliest := time.Now()
		closeWrite(t, first)
		expectEOF(t, second)
		latest := time.Now()
		expectReset(t, first)
		m.checkTimeout(t, timeout, earliest, latest)
		r.expectEnd(t, i+1, endLinger)
	}
	send(t, whole, "still there?")
	expect(t, wholeServer, "still there?")
}

// After a half-close the other half may go on as long as bytes move.
func caseLingerActivity(t *testing.T, start starter) {
	m := watchStalls(t)
	const timeout = 300 * time.Millisecond
	b := newBackend(t, nil)
	r := start(t, setup{LingerTimeout: timeout, targets: b.targets()})
	client, server := pair(t, r, b)
	closeWrite(t, client)
	expectEOF(t, server)
	earliest := m.trickle(t, server, client, timeout/3, 4*timeout)
	latest := time.Now()
	expectReset(t, client)
	m.checkTimeout(t, timeout, earliest, latest)
	r.expectEnd(t, 1, endLinger)
}

// A changed timeout applies to open connections too. It counts from their last byte,
// not from the relay's last check.
func caseIdleConfigure(t *testing.T, start starter) {
	m := watchStalls(t)
	const timeout = 300 * time.Millisecond
	b := newBackend(t, nil)
	r := start(t, setup{targets: b.targets()})
	client, server := pair(t, r, b)
	m.trickle(t, client, server, timeout/6, timeout)
	r.Configure(Settings{IdleTimeout: timeout, AccessLog: true})
	m.trickle(t, client, server, timeout/6, 5*timeout) // longer than the interval of the relay's checks
	earliest := m.trickle(t, server, client, timeout/6, timeout)
	latest := time.Now()
	expectEOF(t, client)
	m.checkTimeout(t, timeout, earliest, latest)
	r.expectEnd(t, 1, endIdle)
}

// At most MaxConnections connections are served. The next one waits until there is room.
func caseMaxConnections(t *testing.T, start starter) {
	const limit = 4
	b := newBackend(t, echo)
	r := start(t, setup{MaxConnections: limit, targets: b.targets()})
	var served []*net.TCPConn
	for range limit {
		c := dial(t, r.addr)
		roundTrip(t, c)
		served = append(served, c)
	}
	waiting := dial(t, r.addr)
	send(t, waiting, "ping")
	eventually(t, "accepting pauses", func() bool { return r.Stats().AcceptPauses > 2 })
	if n := b.accepted(); n != limit || r.Active() != limit {
		t.Errorf("%d connections at the backend, %d active; want %d", n, r.Active(), limit)
	}
	for _, c := range served {
		roundTrip(t, c)
	}
	served[0].Close()
	expect(t, waiting, "ping")
	if n := r.Active(); n > limit {
		t.Errorf("%d connections active, want at most %d", n, limit)
	}
	if got := r.log.lines(t, "cannot accept connections, pausing"); len(got) == 0 || got[0].Level != "warn" {
		t.Errorf("log lines about the pause: %+v; want a warning", got)
	}
}
