package proxy

import (
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"
)

// idleCost is the maximum cost of an idle connection: goroutines and bytes of live memory.
// The reactor's is a quarter of HAProxy's 3.2 KB. Resident memory varies with the timing of the
// garbage collector, so bench measures it.
var idleCost = map[string]struct{ goroutines, bytes, connections int }{
	"goroutines": {2, 12 << 10, 1000},
	"reactor":    {0, 800, 4000},
}

// TestIdleConnection checks that an idle connection holds two descriptors, no pipe and
// no more than idleCost, even after a bulk transfer.
func TestIdleConnection(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	const size = 64 << 10
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			t.Parallel()
			cost := idleCost[impl.name]
			connections := cost.connections
			if raceEnabled {
				connections = 200 // the race detector's memory hides the relay's anyway
			}
			b := newBackend(t, nil)
			c := startChild(t, impl.name, b.addr)
			open := func() (client, server *net.TCPConn) { return dial(t, c.addr), b.next(t) }
			exchange := func(client, server *net.TCPConn, size int) {
				data := strings.Repeat("x", size)
				var writing sync.WaitGroup
				for _, way := range [][2]*net.TCPConn{{client, server}, {server, client}} {
					writing.Go(func() {
						if _, err := way[0].Write([]byte(data)); err != nil {
							t.Error(err)
						}
					})
					expect(t, way[1], data)
				}
				writing.Wait()
			}
			idleUsage := func() (u usage) { // the last bytes arrive before their pipe is back in the pool
				eventually(t, "idle connections hold no pipe", func() bool { u = c.usage(t); return u.BorrowedPipes == 0 })
				return u
			}
			client, server := open()
			exchange(client, server, size)
			before := idleUsage()
			for range connections {
				client, server := open()
				exchange(client, server, size)
			}
			after := idleUsage()
			if n := after.Sockets - before.Sockets; n != 2*connections {
				t.Errorf("%d sockets for %d idle connections, want 2 for each", n, connections)
			}
			if after.PooledPipes == 0 {
				t.Error("no pipe was used, so nothing was spliced")
			}
			held := (after.Pipes - 2*after.PooledPipes) - (before.Pipes - 2*before.PooledPipes)
			if held != 0 {
				t.Errorf("%d descriptors of pipes held by idle connections, want 0", held)
			}
			if n := after.Goroutines - before.Goroutines; n > cost.goroutines*connections+maxIdleWorkers {
				t.Errorf("%d goroutines for %d connections, want at most %d for each and a few workers", n, connections, cost.goroutines)
			}
			each := (after.Live - before.Live) / int64(connections)
			t.Logf("%d bytes for each idle connection", each)
			if !raceEnabled && each > int64(cost.bytes) {
				t.Errorf("%d bytes for each idle connection, want at most %d", each, cost.bytes)
			}
		})
	}
}

// TestDescriptorsUsedUp checks that accepting pauses when no descriptors are left, while
// open connections go on. When there are some again, the waiting clients are served.
func TestDescriptorsUsedUp(t *testing.T) {
	const room = 4 // connections
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, echo)
			c := startChild(t, impl.name, b.addr)
			var served []*net.TCPConn
			for range room {
				conn := dial(t, c.addr)
				roundTrip(t, conn)
				served = append(served, conn)
			}
			c.leave(t, "0")
			waiting := dial(t, c.addr)
			send(t, waiting, "ping")
			eventually(t, "accept fails", func() bool { return c.usage(t).Stats.AcceptErrors > 2 })
			for _, conn := range served {
				roundTrip(t, conn)
			}
			if got := c.usage(t).Stats.Accepted; got != room {
				t.Errorf("%d accepted without a descriptor left, want %d", got, room)
			}
			// Free them all at once. If connections closed one by one, a client could
			// get one descriptor and find none for its backend.
			c.leave(t, "all")
			expect(t, waiting, "ping")
			for _, conn := range served {
				roundTrip(t, conn)
			}
			roundTrip(t, dial(t, c.addr))
			if got := c.usage(t).Stats; got.Accepted != room+2 || got.Ended[endConnectFailed.String()] != 0 {
				t.Errorf("%d accepted, ended %v; want %d, none", got.Accepted, got.Ended, room+2)
			}
		})
	}
}

// TestNoDescriptorForTheBackend checks that a client that got the last descriptor is
// closed at once, and that this does not count as the backend's failure.
func TestNoDescriptorForTheBackend(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, echo)
			c := startChild(t, impl.name, b.addr)
			served := dial(t, c.addr)
			roundTrip(t, served) // opens what the relay itself needs to serve
			c.leave(t, "1")
			expectClosed(t, dial(t, c.addr))
			roundTrip(t, served)
			var got usage
			eventually(t, "the other connection has ended connect_failed", func() bool {
				got = c.usage(t)
				return got.Stats.Ended[endConnectFailed.String()] == 1
			})
			if got.Backend.Failures != 0 || got.Backend.Connections != 1 {
				t.Errorf("the backend has %d failures and %d reserved connections, want 0 and 1", got.Backend.Failures, got.Backend.Connections)
			}
		})
	}
}

// wantedOptions are the options of every socket of the relay.
var wantedOptions = []struct {
	name                string
	level, option, want int
}{
	{"TCP_NODELAY", unix.IPPROTO_TCP, unix.TCP_NODELAY, 1},
	{"SO_KEEPALIVE", unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1},
	{"TCP_KEEPIDLE", unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 60},
	{"TCP_KEEPINTVL", unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 15},
}

// TestSocketOptions checks that Nagle's algorithm is off and keep-alive on for both
// sockets of a connection, and that the listener is a plain TCP one.
func TestSocketOptions(t *testing.T) {
	b := newBackend(t, nil)
	ln := listen(t)
	if protocol := option(t, ln, unix.SOL_SOCKET, unix.SO_PROTOCOL); protocol != unix.IPPROTO_TCP {
		t.Errorf("the listener's protocol is %d, want TCP (%d): MPTCP is slower and has no splice", protocol, unix.IPPROTO_TCP)
	}
	var srv *Server
	r := start(t, func(cfg Config, r *route.Router, g Geo, log zerolog.Logger) relayUnderTest {
		cfg.Relay = Goroutines
		srv = New(cfg, r, g, log)
		return counting{srv}
	}, setup{targets: b.targets(), ln: ln})
	client, server := pair(t, r, b)
	send(t, client, "x")
	expect(t, server, "x") // so it is relaying
	srv.sessions.each(func(c *session) {
		for side, s := range map[string]*socket{"client": &c.client, "backend": &c.backend} {
			for _, o := range wantedOptions {
				if got := option(t, s.connection.(syscall.Conn), o.level, o.option); got != o.want {
					t.Errorf("%s of the %s's socket is %d, want %d", o.name, side, got, o.want)
				}
			}
		}
	})
}

func option(t *testing.T, c syscall.Conn, level, name int) (value int) {
	t.Helper()
	raw, err := c.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	if cerr := raw.Control(func(fd uintptr) { value, err = unix.GetsockoptInt(int(fd), level, name) }); cerr != nil || err != nil {
		t.Fatal(cerr, err)
	}
	return value
}
