package mux

import (
	"context"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/rs/zerolog"
)

// becomesIdle waits until remote serves no connection. It returns false if that takes too long.
func becomesIdle(remote *Mux) bool {
	for end := time.Now().Add(20 * time.Second); remote.Active() > 0; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// TestVanishedClients checks that the connection to the backend ends after the client has reset its
// connection or its POP has stopped. This must also work if the backend reads nothing, or if the
// client has closed its writing side and waits for an answer.
func TestVanishedClients(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	stop := make(chan struct{})
	defer close(stop)
	received := make(chan struct{})
	silent := listen(t, func(c *net.TCPConn) {
		_, _ = c.Read(make([]byte, 1))
		received <- struct{}{}
		<-stop
		_ = c.Close()
	})
	sendUntilFull := func(c *clientConn) {
		_, _ = io.WriteString(c, "question")
		_ = c.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = c.Write(make([]byte, 64<<20))
	}
	closeWrite := func(c *clientConn) {
		_, _ = io.WriteString(c, "question")
		_ = c.CloseWrite()
	}
	reset := func(_ *Mux, c *clientConn) { _ = c.SetLinger(0); _ = c.Close() }
	remotes := map[string]*Mux{}
	for _, test := range []struct {
		name   string
		before func(*clientConn)
		vanish func(*Mux, *clientConn)
	}{
		{"reset while the backend reads nothing", sendUntilFull, reset},
		{"reset after the client's end", closeWrite, reset},
		{"POP ends after the client's end", closeWrite, func(local *Mux, _ *clientConn) { local.Close() }},
	} {
		local, remote := pair(t, map[string]netip.AddrPort{"silent": silent})
		c := dial(t, local, "silent")
		test.before(c)
		<-received
		test.vanish(local, c)
		remotes[test.name] = remote
	}
	for name, remote := range remotes {
		if !becomesIdle(remote) {
			t.Errorf("%s: the connection to the backend has not ended", name)
		}
	}
}

// pausedConn delivers no data until a given time, like a link with an outage.
type pausedConn struct {
	net.Conn
	until *atomic.Int64 // Unix nanoseconds
}

func (c pausedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	time.Sleep(time.Until(time.Unix(0, c.until.Load())))
	return n, err
}

// TestOutage checks that connections survive if no packet passes between the POPs for so long
// that the link counts as silent. A TCP connection without a link survives that too.
func TestOutage(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	local, remote := pair(t, map[string]netip.AddrPort{
		"echo": listen(t, echo),
		"sink": listen(t, func(c *net.TCPConn) { _, _ = io.Copy(io.Discard, c) }),
	})
	var until atomic.Int64
	addr := listen(t, func(c *net.TCPConn) { remote.Serve("local", pausedConn{c, &until}) })
	local.cfg.Open = openTo(addr)
	idle := dial(t, local, "echo")
	for range 60 {
		c := dial(t, local, "sink")
		go func() { // more than the kernel takes for the peer
			for err := error(nil); err == nil; {
				_, err = c.Write(make([]byte, 100<<10))
			}
		}()
	}
	until.Store(time.Now().Add(2 * time.Second).UnixNano())
	_, _ = io.WriteString(idle, "still here")
	_ = idle.CloseWrite()
	if got, err := io.ReadAll(idle); string(got) != "still here" || err != nil {
		t.Errorf("%q, %v", got, err)
	}
}

// TestCloseFullLink checks that Close takes no longer than flushTimeout if the link is full and
// the peer receives almost nothing.
func TestCloseFullLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, peer := net.Pipe()
		local := New(Config{Open: func(context.Context, string) (net.Conn, error) { return conn, nil }}, zerolog.Nop())
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := local.Dial(ctx, "remote", "x"); err == nil {
			t.Fatal("a peer that reads nothing has answered")
		}
		time.AfterFunc(flushTimeout-time.Second, func() { _, _ = peer.Read(make([]byte, 100)) })
		start := time.Now()
		local.Close()
		if took := time.Since(start); took > flushTimeout {
			t.Errorf("Close took %s, want at most %s", took, flushTimeout)
		}
	})
}
