package proxy

import (
	"context"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/sys/unix"
)

// otherEnd returns the descriptor of the socket, in this process, that c is connected to.
// It compares both addresses whole, because listeners on different hosts may get the same port.
func otherEnd(t *testing.T, c *net.TCPConn) int {
	t.Helper()
	links, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range links {
		fd, _ := strconv.Atoi(l.Name())
		local, _ := unix.Getsockname(fd)
		peer, _ := unix.Getpeername(fd)
		if isSameAddr(local, c.RemoteAddr()) && isSameAddr(peer, c.LocalAddr()) {
			return fd
		}
	}
	t.Fatalf("no socket from %s to %s", c.RemoteAddr(), c.LocalAddr())
	return -1
}

func isSameAddr(sa unix.Sockaddr, addr net.Addr) bool {
	in, ok := sa.(*unix.SockaddrInet4)
	return ok && netip.AddrPortFrom(netip.AddrFrom4(in.Addr), uint16(in.Port)).String() == addr.String()
}

// TestReactorSocketOptions checks that Nagle's algorithm is off and keep-alive on for both
// sockets. The backend's socket gets them with the second write and after the first sweep.
func TestReactorSocketOptions(t *testing.T) {
	b := newBackend(t, nil)
	r := start(t, implementations[1].make, setup{Config: quickSweep, targets: b.targets()})
	client, server := pair(t, r, b)
	for range 2 {
		send(t, client, "x")
		expect(t, server, "x")
	}
	for side, fd := range map[string]int{"client": otherEnd(t, client), "backend": otherEnd(t, server)} {
		for _, o := range wantedOptions {
			eventually(t, o.name+" of the "+side+"'s socket", func() bool {
				got, err := unix.GetsockoptInt(fd, o.level, o.option)
				return err == nil && got == o.want
			})
		}
	}
}

// TestWorkersPark checks that workers without events leave their P to others, and that the next event wakes them.
func TestWorkersPark(t *testing.T) {
	b := newBackend(t, nil)
	r := start(t, implementations[1].make, setup{targets: b.targets()})
	awake := &r.relayUnderTest.(counting).Server.awakeWorkers
	client, server := pair(t, r, b)
	for range 3 {
		for range 100 { // so often that they wait without leaving it
			send(t, client, "x")
			expect(t, server, "x")
		}
		eventually(t, "all workers are parked", func() bool { return awake.Load() == 0 })
	}
}

// TestSharedListener makes all workers accept from one listener, as for an address that
// allows only one. No worker may get many more connections than another.
func TestSharedListener(t *testing.T) {
	const clients = 100
	b := newBackend(t, echo)
	r := start(t, implementations[1].make, setup{targets: b.targets()})
	srv := r.relayUnderTest.(counting).Server
	ln := listen(t)
	ctx, stop := context.WithCancel(context.Background())
	g := &group{server: srv, listener: clientListener{port: App(""), cutoff: ctx}, shareOnly: true}
	if err := g.listen(ln, nil); err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	for _, w := range g.workers {
		g.running.Add(1)
		serving.Go(func() { defer g.running.Done(); w.run() })
	}
	defer serving.Wait()
	defer ln.Close()
	defer func() { stop(); g.setStage(aborting) }()
	var conns []*net.TCPConn
	for range clients {
		conns = append(conns, dial(t, ln.Addr().(*net.TCPAddr).AddrPort()))
	}
	for _, c := range conns {
		roundTrip(t, c)
	}
	limit, least := int64(0), int64(clients)
	for _, w := range g.workers {
		n := w.counters.active.Load()
		limit, least = max(limit, n), min(least, n)
	}
	if limit > least+least/8+10 {
		t.Errorf("of %d connections one worker has %d and another %d", clients, limit, least)
	}
}

// TestListenGroup checks that every worker's listener gets some of the connections. The
// first listener, which is also in the runtime's poller, must get none.
func TestListenGroup(t *testing.T) {
	const n, clients = 3, 60
	ln := listen(t)
	defer ln.Close()
	fds, err := listenGroup(ln, nil, n)
	if err != nil {
		t.Fatal(err)
	}
	defer closeAll(fds)
	for range clients {
		dial(t, ln.Addr().(*net.TCPAddr).AddrPort())
	}
	counts := make([]int, n)
	var addr unix.RawSockaddrAny
	taken := 0
	eventually(t, "all are accepted", func() bool {
		for i, fd := range fds {
			for {
				conn, errno := accept(fd, &addr)
				if errno != 0 {
					break
				}
				closeFD(conn)
				counts[i]++
				taken++
			}
		}
		return taken == clients
	})
	for i, c := range counts {
		if c == 0 {
			t.Errorf("listener %d got none of %d connections: %v", i, clients, counts)
		}
	}
	if backlog, err := Backlog(ln); err != nil || backlog != 0 {
		t.Errorf("%d connections wait at the first listener, %v; want none", backlog, err)
	}
}

// TestReactorAllocatesNothing checks that connections allocate nothing after the first ones.
func TestReactorAllocatesNothing(t *testing.T) {
	needs.Slow(t)
	if raceEnabled {
		t.Skip("the race detector allocates")
	}
	var serving sync.WaitGroup
	addr, stop := rawBackend(t, &serving)
	t.Cleanup(func() { stop(); serving.Wait() })
	r := start(t, implementations[1].make, setup{targets: []target{{id: "b", addr: addr}}, quiet: true, ttl: time.Minute})
	buf := make([]byte, requestSize)
	to := &unix.SockaddrInet4{Addr: r.addr.Addr().As4(), Port: int(r.addr.Port())}
	visit := func() {
		fd := rawSocket(t)
		defer unix.Close(fd)
		if err := unix.Connect(fd, to); err != nil {
			t.Fatal(err)
		}
		exchange(t, fd, buf)
	}
	for range 100 {
		visit()
	}
	// The count is that of the whole process. An allocation of the relay is in every round, and others are not.
	var rounds []float64
	for range 5 {
		each := testing.AllocsPerRun(500, visit)
		if each == 0 {
			return
		}
		rounds = append(rounds, each)
	}
	t.Errorf("%v allocations for each connection, want none", rounds)
}

// TestGivenAwayIsNotWatched checks that a draining server does not watch listeners that
// another process has too: new clients would wake it until it ends.
func TestGivenAwayIsNotWatched(t *testing.T) {
	b := newBackend(t, echo)
	r := start(t, implementations[1].make, setup{Drain: time.Hour, targets: b.targets(), ln: listen(t)})
	srv := r.relayUnderTest.(counting).Server
	client := dial(t, r.addr)
	roundTrip(t, client)
	var served *net.TCPListener
	srv.listeners.mu.Lock()
	for served = range srv.listeners.copyFuncs {
	}
	srv.listeners.mu.Unlock()
	duplicates, err := srv.Files(served) // copies keep the listeners open, as another process would
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		for _, f := range duplicates {
			f.Close()
		}
	}()
	var workers []*worker
	srv.groups.mu.Lock()
	for g := range srv.groups.all {
		workers = append(workers, g.workers...)
	}
	srv.groups.mu.Unlock()
	srv.GiveAway(served)
	r.end()
	eventually(t, "only the wakeup and the connection's sockets are watched", func() bool {
		limit := 0 // of the worker that has the connection; the others have ended
		for _, w := range workers {
			info, _ := os.ReadFile("/proc/self/fdinfo/" + strconv.Itoa(w.epfd))
			limit = max(limit, strings.Count(string(info), "tfd:"))
		}
		return limit == 3
	})
	roundTrip(t, client)
}
