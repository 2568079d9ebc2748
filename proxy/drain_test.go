package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"
)

func draining(d time.Duration) Config { return Config{Drain: d} }

// waitRefused waits until new connections are refused. It tries seldom, because each
// connection keeps the listener open for another backlogGrace.
func waitRefused(t *testing.T, addr netip.AddrPort) {
	t.Helper()
	ticker := time.NewTicker(3 * backlogGrace / 2)
	defer ticker.Stop()
	for end := time.Now().Add(patience); time.Now().Before(end); {
		<-ticker.C
		c, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(addr))
		if errors.Is(err, syscall.ECONNREFUSED) {
			return
		}
		if errors.Is(err, syscall.ECONNRESET) { // the dial has met the closing listener
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
	}
	t.Fatalf("new connections are not refused after %v", patience)
}

// After Serve's context has ended, no new connections are accepted and open ones go on.
// Serve returns when those have ended.
func caseDrain(t *testing.T, start starter) {
	b := newBackend(t, echo)
	r := start(t, setup{Config: draining(time.Hour), targets: b.targets()})
	client := dial(t, r.addr)
	roundTrip(t, client)
	r.end()
	waitRefused(t, r.addr)
	roundTrip(t, client)
	select {
	case <-r.served:
		t.Error("Serve has returned while a connection is open")
	default:
	}
	client.Close()
	r.waitServed(t)
}

// Connections that clients see as established when the drain begins, but that have not
// been accepted yet, are served like the others.
func caseDrainBacklog(t *testing.T, start starter) {
	const waiting = 200
	ln := listen(t)
	var clients []*net.TCPConn
	for range waiting {
		clients = append(clients, dial(t, ln.Addr().(*net.TCPAddr).AddrPort()))
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	b := newBackend(t, echo)
	r := start(t, setup{Config: draining(time.Hour), targets: b.targets(), ln: ln, ctx: ctx})
	waitRefused(t, r.addr)
	for _, c := range clients {
		roundTrip(t, c)
		closeWrite(t, c)
		expectEOF(t, c)
	}
	r.waitServed(t)
	if st := r.Stats(); st.Ended[endClosed.String()] < waiting {
		t.Errorf("ended %v, want %d closed", st.Ended, waiting)
	}
}

// The same while many clients connect: each is either served or refused. None is
// accepted and then reset.
func caseDrainBurst(t *testing.T, start starter) {
	const clients, before = 200, 80
	b := newBackend(t, echo)
	r := start(t, setup{Config: draining(time.Hour), targets: b.targets()})
	var work sync.WaitGroup
	dialed := make(chan struct{}, clients)
	for range clients {
		work.Go(func() {
			c, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(r.addr))
			dialed <- struct{}{}
			if err != nil {
				if !errors.Is(err, syscall.ECONNREFUSED) {
					t.Error(err)
				}
				return
			}
			defer c.Close()
			_ = c.SetDeadline(time.Now().Add(patience))
			got := make([]byte, 4)
			if _, err := c.Write([]byte("ping")); err != nil {
				t.Errorf("write: %v", err)
			} else if _, err := io.ReadFull(c, got); err != nil || string(got) != "ping" {
				t.Errorf("read %q, %v; want the answer", got, err)
			}
		})
	}
	for range before {
		<-dialed
	}
	r.end()
	work.Wait()
	r.waitServed(t)
}

// Connections that are open at the drain deadline are reset, so that neither side takes that for the end of the data.
func caseDrainDeadline(t *testing.T, start starter) {
	const drain = 300 * time.Millisecond
	b := newBackend(t, nil)
	r := start(t, setup{Config: draining(drain), targets: b.targets()})
	client, server := pair(t, r, b)
	send(t, client, "half of an upload")
	expect(t, server, "half of an upload")
	began := time.Now()
	r.end()
	expectReset(t, client)
	expectReset(t, server)
	if elapsed := time.Since(began); elapsed < drain {
		t.Errorf("closed after %v, want no earlier than the deadline of %v", elapsed, drain)
	}
	r.expectEnd(t, 1, endDrained)
	r.waitServed(t)
}

// The same if bytes are in flight and neither side reads.
func caseDrainDeadlineBlocked(t *testing.T, start starter) {
	b := newBackend(t, nil)
	r := start(t, setup{Config: draining(100 * time.Millisecond), targets: b.targets()})
	for range 4 {
		client, server := pair(t, r, b)
		mustFill(t, client, newStream(1))
		mustFill(t, server, newStream(2))
	}
	client, _ := pair(t, r, b)
	mustFill(t, client, newStream(1))
	r.end()
	r.waitServed(t)
	for i := range 5 {
		if got := r.accessLog(t, 5)[i]; got.End != endDrained.String() {
			t.Errorf("connection ended %q, want %q", got.End, endDrained)
		}
	}
}

// The same if bytes move without a pause, so that the relay never waits.
func caseDrainDeadlineBusy(t *testing.T, start starter) {
	b := newBackend(t, func(c *net.TCPConn) { _, _ = io.Copy(struct{ io.Writer }{io.Discard}, c) })
	r := start(t, setup{Config: draining(100 * time.Millisecond), targets: b.targets()})
	var work sync.WaitGroup
	for range 4 {
		client := dial(t, r.addr)
		work.Go(func() {
			for chunk := make([]byte, 1<<20); ; {
				if _, err := client.Write(chunk); err != nil {
					if errors.Is(err, os.ErrDeadlineExceeded) {
						t.Error("the connection was not closed at the drain deadline")
					}
					return
				}
			}
		})
	}
	eventually(t, "bytes move", func() bool { return r.slot(t, "b").Connections == 4 })
	r.end()
	r.waitServed(t)
	work.Wait()
	if n := r.Stats().Ended[endDrained.String()]; n != 4 {
		t.Errorf("ended %v, want 4 drained", r.Stats().Ended)
	}
}

// The same while a backend is being dialed. This does not count as the backend's failure.
func caseDrainDeadlineDialing(t *testing.T, start starter) {
	cfg := draining(100 * time.Millisecond)
	cfg.ConnectTimeout = time.Hour
	r := start(t, setup{Config: cfg, targets: []target{{id: "silent", addr: silent(t)}, {id: "other", addr: silent(t), rank: 1}}})
	client := dial(t, r.addr)
	eventually(t, "the backend is being dialed", func() bool { return r.slot(t, "silent").Connections == 1 })
	r.end()
	expectClosed(t, client)
	r.waitServed(t)
	if got := r.expectEnd(t, 1, endDrained); got.Attempts != 1 {
		t.Errorf("%d attempts, want 1", got.Attempts)
	}
	if n := r.slot(t, "silent").Failures; n != 0 {
		t.Errorf("%d failures counted for a dial that was cancelled, want 0", n)
	}
}

// The same while the relay waits for a PROXY header.
func caseDrainDeadlineHeader(t *testing.T, start starter) {
	cfg := draining(100 * time.Millisecond)
	cfg.Trusted, cfg.HeaderTimeout = loopback, time.Hour
	b := newBackend(t, nil)
	r := start(t, setup{Config: cfg, targets: b.targets()})
	client := dial(t, r.addr)
	send(t, client, "PROXY ")
	eventually(t, "the connection is accepted", func() bool { return r.Active() == 1 })
	r.end()
	expectClosed(t, client)
	r.waitServed(t)
	r.expectEnd(t, 1, endDrained)
}

// Kill does not wait for the deadline.
func caseKill(t *testing.T, start starter) {
	b := newBackend(t, echo)
	r := start(t, setup{Config: draining(time.Hour), targets: b.targets()})
	client := dial(t, r.addr)
	roundTrip(t, client)
	r.end()
	waitRefused(t, r.addr)
	roundTrip(t, client)
	r.Kill()
	expectClosed(t, client)
	r.waitServed(t)
	r.Kill() // safe to call twice
}

// Ending one listener does not end the connections of another.
func caseTwoListeners(t *testing.T, start starter) {
	b := newBackend(t, echo)
	r := start(t, setup{targets: b.targets()}) // Drain 0: connections are closed at once
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	ln := listen(t)
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := r.Serve(ctx, ln, App("")); err != nil {
			t.Error(err)
		}
	})
	own, other := dial(t, ln.Addr().(*net.TCPAddr).AddrPort()), dial(t, r.addr)
	roundTrip(t, own)
	roundTrip(t, other)
	cancel()
	expectClosed(t, own)
	serving.Wait()
	roundTrip(t, other)
	roundTrip(t, dial(t, r.addr))
}

// Changed settings apply to the next connections.
func caseConfigure(t *testing.T, start starter) {
	b := newBackend(t, echo)
	r := start(t, setup{targets: b.targets()})
	old := dial(t, r.addr)
	roundTrip(t, old)

	r.Configure(Settings{Trusted: loopback, AccessLog: true})
	next := dial(t, r.addr)
	send(t, next, "no header")
	expectClosed(t, next)
	r.expectEnd(t, 1, endBadHeader)
	roundTrip(t, old)

	r.Configure(Settings{AccessLog: true, Drain: time.Hour})
	roundTrip(t, dial(t, r.addr))
	r.end()
	waitRefused(t, r.addr)
	roundTrip(t, old) // the Drain of 0 that it began with would have closed it
}

// If the listener is closed from outside, Serve returns an error. Open connections
// finish as in a drain.
func caseListenerBreaks(t *testing.T, start starter) {
	b := newBackend(t, echo)
	ln := listen(t)
	r := start(t, setup{Config: draining(time.Hour), targets: b.targets(), ln: ln})
	client := dial(t, r.addr)
	roundTrip(t, client)
	ln.Close()
	roundTrip(t, client)
	client.Close()
	r.waitServed(t)
	if !errors.Is(r.err, net.ErrClosed) {
		t.Errorf("Serve = %v, want %v", r.err, net.ErrClosed)
	}
	r.err = nil // expected: do not let stop report it
}
