package mux

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"flag"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

func TestMain(m *testing.M) {
	if err := flag.Set("test.parallel", "8"); err != nil { // the tests mostly wait for timers
		panic(err)
	}
	os.Exit(m.Run())
}

// listen accepts connections until the test ends, and serves each one in a goroutine.
func listen(t testing.TB, serve func(*net.TCPConn)) netip.AddrPort {
	t.Helper()
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			c, err := ln.AcceptTCP()
			if err != nil {
				return
			}
			go serve(c)
		}
	}()
	return ln.Addr().(*net.TCPAddr).AddrPort()
}

// pair returns the links of two POPs. Clients of local reach the given backends through remote, by
// their IDs.
func pair(t testing.TB, backends map[string]netip.AddrPort) (local, remote *Mux) {
	t.Helper()
	remote = New(Config{
		Endpoint: func(id string) (mesh.Endpoint, time.Duration, error) {
			if addr, ok := backends[id]; ok {
				return mesh.Endpoint{Addr: addr}, 5 * time.Second, nil
			}
			return mesh.Endpoint{}, 0, errors.New("no such backend here")
		},
	}, zerolog.Nop())
	addr := listen(t, func(c *net.TCPConn) { remote.Serve("local", c) })
	local = New(Config{Open: openTo(addr)}, zerolog.Nop())
	t.Cleanup(func() { local.Close(); remote.Close() })
	return local, remote
}

// openTo returns a Config.Open that connects to addr.
func openTo(addr netip.AddrPort) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr.String())
	}
}

func dial(t testing.TB, from *Mux, backend string) *clientConn {
	t.Helper()
	c, err := from.Dial(t.Context(), "remote", backend)
	if err != nil {
		t.Fatal(err)
	}
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	t.Cleanup(func() { c.Close() })
	return c.(*clientConn)
}

// echo reads until the client closes its writing side, and then sends everything back.
func echo(c *net.TCPConn) {
	defer c.Close()
	all, _ := io.ReadAll(c)
	_, _ = c.Write(all)
}

// TestTransfers checks that all data arrives in both directions, and that one side can end before
// the other.
func TestTransfers(t *testing.T) {
	t.Parallel()
	local, _ := pair(t, map[string]netip.AddrPort{"echo": listen(t, echo)})
	var clients sync.WaitGroup
	for i := range 20 {
		clients.Go(func() {
			sent := make([]byte, i*i*8000)
			random := rand.New(rand.NewPCG(1, uint64(i)))
			for j := range sent {
				sent[j] = byte(random.Uint32())
			}
			c := dial(t, local, "echo")
			if _, err := c.Write(sent); err != nil {
				t.Error(err)
			}
			if err := c.CloseWrite(); err != nil {
				t.Error(err)
			}
			got, err := io.ReadAll(c)
			if err != nil || sha256.Sum256(got) != sha256.Sum256(sent) {
				t.Errorf("%d of %d bytes came back, %v", len(got), len(sent), err)
			}
		})
	}
	clients.Wait()
}

// TestPause checks that a pause between large writes is not taken for the end of the data.
func TestPause(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	local, _ := pair(t, map[string]netip.AddrPort{"pauses": listen(t, func(c *net.TCPConn) {
		for range 3 {
			_, _ = c.Write(make([]byte, 5000))
			time.Sleep(100 * time.Millisecond)
		}
		_ = c.Close()
	})})
	var got bytes.Buffer
	if n, err := dial(t, local, "pauses").WriteTo(&got); err != nil || n != 15000 || got.Len() != 15000 {
		t.Errorf("%d bytes, %v", n, err)
	}
}

// TestResets checks that a reset by the backend or the client reaches the other side as a reset,
// and not as the end of the data.
func TestResets(t *testing.T) {
	ended := make(chan error, 1)
	local, _ := pair(t, map[string]netip.AddrPort{
		"resets": listen(t, func(c *net.TCPConn) {
			_, _ = c.Read(make([]byte, 1)) // else the connect itself may fail
			_, _ = io.WriteString(c, "sorry")
			_ = c.SetLinger(0)
			_ = c.Close()
		}),
		"waits": listen(t, func(c *net.TCPConn) {
			_, err := io.ReadAll(c)
			ended <- err
			_ = c.Close()
		}),
	})
	refused := dial(t, local, "resets")
	_, _ = io.WriteString(refused, "?")
	if got, err := io.ReadAll(refused); err == nil || string(got) != "sorry" {
		t.Errorf("from a backend that resets: %q, %v", got, err)
	}
	c := dial(t, local, "waits")
	_, _ = io.WriteString(c, "a part")
	_ = c.SetLinger(0)
	_ = c.Close()
	if err := <-ended; err == nil {
		t.Error("the backend took a client's reset for its end")
	}
}

// TestRefused checks that the error says why there is no connection.
func TestRefused(t *testing.T) {
	t.Parallel()
	closed := listen(t, echo)
	closed = netip.AddrPortFrom(closed.Addr(), 1)
	local, _ := pair(t, map[string]netip.AddrPort{"down": closed})
	for backend, want := range map[string]string{"down": "connection refused", "other": "no such backend", strings.Repeat("x", 5000): "no such backend"} {
		if c, err := local.Dial(t.Context(), "remote", backend); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.10s: %v, %v; want %q", backend, c, err, want)
		}
	}
	stop := make(chan struct{})
	silent := listen(t, func(c *net.TCPConn) { <-stop; _ = c.Close() })
	stuck := New(Config{Open: openTo(silent)}, zerolog.Nop())
	defer func() { close(stop); stuck.Close() }()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := stuck.Dial(ctx, "silent", "x"); err == nil {
		t.Error("a peer that never answers is no error")
	}
}

// TestCanceledDial checks that Dial returns when its context ends, even while another client opens
// the link.
func TestCanceledDial(t *testing.T) {
	opening, stop := make(chan struct{}, 2), make(chan struct{})
	local := New(Config{Open: func(context.Context, string) (net.Conn, error) {
		opening <- struct{}{}
		<-stop
		return nil, errors.New("stopped")
	}}, zerolog.Nop())
	var other sync.WaitGroup
	other.Go(func() { _, _ = local.Dial(t.Context(), "remote", "x") })
	<-opening
	timeout := time.AfterFunc(5*time.Second, func() { close(stop) })
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := local.Dial(ctx, "remote", "x"); !errors.Is(err, context.Canceled) {
		t.Errorf("%v, want %v", err, context.Canceled)
	}
	if timeout.Stop() {
		close(stop)
	}
	other.Wait()
}

// TestUpgrade checks that new connections go to the process that has taken over, and that open ones
// continue.
func TestUpgrade(t *testing.T) {
	backends := map[string]netip.AddrPort{"echo": listen(t, echo)}
	local, old := pair(t, backends)
	c := dial(t, local, "echo")
	old.Retire()
	successor := New(old.cfg, zerolog.Nop())
	defer successor.Close()
	addr := listen(t, func(c *net.TCPConn) { successor.Serve("local", c) })
	local.cfg.Open = openTo(addr)
	newConn := dial(t, local, "echo")
	for _, c := range []*clientConn{c, newConn} {
		_, _ = io.WriteString(c, "still here")
		_ = c.CloseWrite()
		if got, err := io.ReadAll(c); err != nil || !bytes.Equal(got, []byte("still here")) {
			t.Errorf("%q, %v", got, err)
		}
	}
	if old.Stats().Served != 1 || successor.Stats().Served != 1 {
		t.Errorf("the old process served %d clients, the new one %d; want 1 and 1", old.Stats().Served, successor.Stats().Served)
	}
}

// TestIdleConnections checks that a thousand idle connections take less than 20 MB in each POP.
// Both POPs are in this process.
func TestIdleConnections(t *testing.T) {
	local, _ := pair(t, map[string]netip.AddrPort{"echo": listen(t, echo)})
	memory := func() uint64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return m.HeapInuse + m.StackInuse
	}
	dial(t, local, "echo")
	before := memory()
	for range 1000 {
		dial(t, local, "echo")
	}
	if each := (memory() - before) / 1000; each > 2*20<<10 {
		t.Errorf("a connection takes %d bytes of both POPs and the backend", each)
	} else {
		t.Logf("%d bytes", each)
	}
}

// slowConn delays each write, like a busy link, until fast is set.
type slowConn struct {
	net.Conn
	fast *atomic.Bool
}

func (c slowConn) Write(b []byte) (int, error) {
	if !c.fast.Load() {
		time.Sleep(2 * time.Millisecond)
	}
	return c.Conn.Write(b)
}

// TestBusyLink checks that a download continues while uploads fill the link in the other direction.
func TestBusyLink(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	const size = 600 << 10 // more than one window
	local, _ := pair(t, map[string]netip.AddrPort{
		"sink": listen(t, func(c *net.TCPConn) { _, _ = io.Copy(io.Discard, c) }),
		"source": listen(t, func(c *net.TCPConn) {
			_, _ = c.Write(make([]byte, size))
			_ = c.Close()
		}),
	})
	var fast atomic.Bool
	defer fast.Store(true)
	open := local.cfg.Open
	local.cfg.Open = func(ctx context.Context, peer string) (net.Conn, error) {
		c, err := open(ctx, peer)
		return slowConn{c, &fast}, err
	}
	uploads := make([]*clientConn, 60)
	for i := range uploads {
		uploads[i] = dial(t, local, "sink")
	}
	download := dial(t, local, "source")
	for _, c := range uploads {
		go func() {
			for err := error(nil); err == nil; {
				_, err = c.Write(make([]byte, 100))
			}
		}()
	}
	_ = download.SetDeadline(time.Now().Add(20 * time.Second))
	if n, err := download.WriteTo(io.Discard); err != nil || n != size {
		t.Errorf("%d of %d bytes, %v", n, size, err)
	}
}

// TestClosedWhileBackendSends checks that Close of the client also ends the connection to a backend
// that never stops to send.
func TestClosedWhileBackendSends(t *testing.T) {
	local, remote := pair(t, map[string]netip.AddrPort{"endless": listen(t, func(c *net.TCPConn) {
		for err := error(nil); err == nil; {
			_, err = c.Write(make([]byte, 10000))
		}
		_ = c.Close()
	})})
	c := dial(t, local, "endless")
	_, _ = io.ReadFull(c, make([]byte, 100))
	_ = c.Close()
	if !becomesIdle(remote) {
		t.Error("the connection to the backend has not ended")
	}
}

// TestEarlyAnswer checks that a client that still sends gets the complete answer of a backend that
// has already closed the connection.
func TestEarlyAnswer(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	const size = 200 << 10
	var local, remote *Mux
	local, remote = pair(t, map[string]netip.AddrPort{"refuses": listen(t, func(c *net.TCPConn) {
		_, _ = io.ReadFull(c, make([]byte, 10))
		before := remote.Stats().BytesOut
		_, _ = c.Write(make([]byte, size))
		for remote.Stats().BytesOut < before+size { // a reset takes with it what has not left
			time.Sleep(time.Millisecond)
		}
		_ = c.Close() // a reset, because it has not read all
	})})
	for range 20 {
		c := dial(t, local, "refuses")
		go func() {
			for err := error(nil); err == nil; {
				_, err = c.Write(make([]byte, 1000))
			}
		}()
		time.Sleep(100 * time.Millisecond) // a slow client
		n, err := io.Copy(io.Discard, c)
		if n != size || err == nil {
			t.Errorf("%d of %d bytes, %v; want all and a reset", n, size, err)
		}
	}
}

// TestRetiredWhileConnecting checks that a connection counts as active before the backend has
// accepted it, so that the process does not exit meanwhile.
func TestRetiredWhileConnecting(t *testing.T) {
	local, remote := pair(t, map[string]netip.AddrPort{"echo": listen(t, echo)})
	backend, active := remote.cfg.Endpoint, int64(0)
	remote.cfg.Endpoint = func(id string) (mesh.Endpoint, time.Duration, error) {
		active = remote.Active()
		return backend(id)
	}
	dial(t, local, "echo")
	if active != 1 {
		t.Errorf("%d connections are active while one is made", active)
	}
}

// TestPeerDies checks that a client gets an error, and not the end of the data, if the other POP
// dies during a download.
func TestPeerDies(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	endless := listen(t, func(c *net.TCPConn) {
		for err := error(nil); err == nil; {
			_, err = c.Write(make([]byte, 32<<10))
		}
		_ = c.Close()
	})
	for i := range 200 {
		local, remote := pair(t, map[string]netip.AddrPort{"endless": endless})
		c := dial(t, local, "endless")
		time.AfterFunc(time.Duration(i)*100*time.Microsecond, remote.Close)
		if n, err := c.WriteTo(io.Discard); err == nil {
			t.Fatalf("after %d bytes there seems to be an end", n)
		}
	}
}

// TestLastBytes checks that a client gets its complete answer if the process closes the links as
// soon as no connection is active.
func TestLastBytes(t *testing.T) {
	for range 20 {
		const size = 200 << 10
		local, remote := pair(t, map[string]netip.AddrPort{"answers": listen(t, func(c *net.TCPConn) {
			_, _ = io.Copy(io.Discard, c)
			_, _ = c.Write(make([]byte, size))
			_ = c.Close()
		})})
		c := dial(t, local, "answers")
		_ = c.CloseWrite()
		go func() {
			for remote.Stats().Served == 0 || remote.Active() > 0 {
				runtime.Gosched()
			}
			remote.Close()
		}()
		if n, err := io.Copy(io.Discard, c); n != size || err != nil {
			t.Errorf("%d of %d bytes, %v", n, size, err)
		}
	}
}

// TestKeep checks that Keep closes the link with a peer that is no longer in the mesh, and no
// other link.
func TestKeep(t *testing.T) {
	local, remote := pair(t, map[string]netip.AddrPort{"echo": listen(t, echo)})
	c := dial(t, local, "echo")
	remote.Keep(func(peer string) bool { return peer == "local" })
	if _, err := io.WriteString(c, "still here"); err != nil {
		t.Error(err)
	}
	remote.Keep(func(string) bool { return false })
	if _, err := io.ReadAll(c); err == nil {
		t.Error("a connection of a peer that was forgotten goes on")
	}
}

func TestConnecting(t *testing.T) {
	backend := listen(t, echo)
	local, remote := pair(t, nil)
	missed := make(chan bool, 1)
	remote.cfg.Endpoint = func(string) (mesh.Endpoint, time.Duration, error) {
		missed <- remote.Connecting()
		return mesh.Endpoint{Addr: backend}, 5 * time.Second, nil
	}
	if remote.Connecting() {
		t.Error("a client connects before there is one")
	}
	if dial(t, local, "db"); !<-missed {
		t.Error("the client that connects is not reported")
	}
}
