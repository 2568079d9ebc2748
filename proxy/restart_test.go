package proxy

import (
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
)

// restartable is a server that can be ended and started again at its address.
type restartable struct {
	addr netip.AddrPort
	ln   net.Listener
	work sync.WaitGroup
}

func (s *restartable) start(t testing.TB) {
	t.Helper()
	ln, err := net.Listen("tcp", s.addr.String())
	if err != nil {
		t.Fatal(err)
	}
	s.ln, s.addr = ln, ln.Addr().(*net.TCPAddr).AddrPort()
	s.work.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			_, _ = c.Write([]byte("hello"))
			c.Close()
		}
	})
}

func (s *restartable) stop() {
	testkit.StopListening(s.ln)
	s.work.Wait()
}

// newRestartable starts a server at a loopback address of its own, so that nobody else gets
// its port while it is down.
func newRestartable(t testing.TB) *restartable {
	t.Helper()
	s := &restartable{addr: netip.MustParseAddrPort(testkit.NewHost() + ":0")}
	s.start(t)
	t.Cleanup(s.stop)
	return s
}

// Clients that connect while the only backend is restarted wait for it. They do not wait if
// it never worked, if an operator has taken it out or if the setting says so.
func caseRestart(t *testing.T, start starter) {
	worked, never := newRestartable(t), refusing()
	for _, c := range []struct {
		name               string
		wait, queueTimeout time.Duration
		addr               netip.AddrPort
		served             bool
	}{
		{"restarted", patience, 0, worked.addr, true},
		{"awaited by its service", 0, patience, worked.addr, true},
		{"not to be waited for", 0, 0, worked.addr, false},
		{"never worked", patience, 0, never, false},
	} {
		port := App("")
		port.routes.Load().tcp.QueueTimeout = c.queueTimeout
		r := start(t, setup{BackendWait: c.wait, port: port, targets: []target{{id: "b", addr: c.addr}}})
		if c.addr == worked.addr {
			expect(t, dial(t, r.addr), "hello")
			worked.stop()
		}
		var clients []*net.TCPConn
		for range 5 {
			clients = append(clients, dial(t, r.addr))
		}
		if !c.served {
			for _, client := range clients {
				expectClosed(t, client)
			}
		}
		if c.addr == worked.addr {
			<-time.After(300 * time.Millisecond)
			worked.start(t)
		}
		if c.served {
			for _, client := range clients {
				expect(t, client, "hello")
			}
		}
		if s := r.slot(t, "b"); c.served && s.Failures > 20 {
			t.Errorf("%s: %d connects failed in 300 ms, want few", c.name, s.Failures)
		}
	}
}
