package clustertests

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// TestBurstThenLoop: a backend that has answered gets a burst from one address. When it becomes a loop, the
// POP stops that before it is full, and the next loop much sooner.
func TestBurstThenLoop(t *testing.T) {
	t.Parallel()
	const limit, burst = 200, 150
	const late = 10 // the POP counts a connection only after it has seen the connect succeed
	ln := harness.Listen(t)
	defer ln.Close()
	p := harness.StartPOP(t, []harness.Row{harness.BackendRow("app", "sa", netip.MustParseAddrPort(ln.Addr().String()))},
		fmt.Sprint("EDGEPROXY_MAX_CONNECTIONS=", limit), "EDGEPROXY_HEALTH_CHECK=off", "EDGEPROXY_BACKEND_WAIT_SECS=0")
	_ = ln.SetDeadline(time.Now().Add(harness.WaitTimeout))
	for _, size := range []int{1, burst} {
		var clients, servers []net.Conn
		for i := range size {
			clients = append(clients, p.Connect(t, nil))
			server, err := ln.Accept()
			if err != nil {
				t.Fatalf("client %d of %d: %v", i+1, size, err)
			}
			servers = append(servers, server)
		}
		for i, server := range servers {
			_, _ = io.WriteString(server, "the answer\n")
			server.Close()
			_, _ = io.Copy(io.Discard, clients[i])
			clients[i].Close()
		}
		p.WaitForNoConnections(t)
	}

	var forwarded atomic.Int64
	go forwardAll(ln, p.ListenAddr(), &forwarded)
	for _, most := range []int64{180 + late, 50 + late} {
		forwarded.Store(0)
		client := p.Connect(t, nil)
		if err := harness.CheckClosed(client, harness.WaitTimeout); err != nil {
			t.Fatal(err)
		}
		client.Close()
		p.WaitForNoConnections(t)
		if n := forwarded.Load(); n > most {
			t.Errorf("the loop made %d connections, want at most %d", n, most)
		}
	}
}

// forwardAll forwards the connections of ln to addr, and counts them, until ln is closed.
func forwardAll(ln net.Listener, addr string, count *atomic.Int64) {
	for {
		from, err := ln.Accept()
		if err != nil {
			return
		}
		count.Add(1)
		go func() {
			defer from.Close()
			if to, err := net.Dial("tcp", addr); err == nil {
				defer to.Close()
				go func() { _, _ = io.Copy(to, from); to.Close() }()
				_, _ = io.Copy(from, to)
			}
		}()
	}
}
