package backends

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestFallbackBehindAPublishedPort: the port closes late, as a distant one does. Failing clients of two POPs thus
// overlap, and the dead app would always have connections. The second POP reaches it by a link. The app returns with
// a short timeout for silent clients, so that it fails every probe.
func TestFallbackBehindAPublishedPort(t *testing.T) {
	needs.Declare(t, needs.Time)
	var isDead, isImpatient atomic.Bool
	published := harness.StartHandler(t, func(c *net.TCPConn) {
		if isDead.Load() {
			_ = c.SetDeadline(time.Now().Add(50 * time.Millisecond))
		} else if !isImpatient.Load() || sendsWithin(c, 700*time.Millisecond) {
			fmt.Fprintln(c, "Backend: main | Region: sa | Your IP:", c.RemoteAddr())
		}
		_, _ = io.Copy(io.Discard, c)
	})
	m := harness.NewMesh(t, 3, "EDGEPROXY_APP=db", harness.NoHealthChecks, harness.LongConnectTimeout)
	p := m.POPs[0]
	harness.MustRunAt(t, p, "backend add main --app db --region sa --addr %s --pop %s", published, p.Node)
	harness.MustRunAt(t, p, "backend add spare --app spare --region sa --addr %s", harness.StartBackend(t, "spare", "sa").Addr)
	p.MustRun(t, "service", "add", "db", "--fallback", "spare")
	waitForBackend := func(id string) {
		t.Helper()
		for _, p := range m.POPs[:2] {
			p.WaitFor(t, func() error { return p.CheckBackend("", id) })
		}
	}
	waitForBackend("main")

	isDead.Store(true)
	var clients sync.WaitGroup
	t.Cleanup(clients.Wait)
	for i := range 16 {
		clients.Go(func() {
			for t.Context().Err() == nil && m.POPs[i%2].CheckBackend("", "spare") != nil {
			}
		})
	}
	waitForBackend("spare")
	p.WaitFor(t, func() error {
		_ = p.CheckBackend("", "spare") // a stall of the machine ends the mark, and only clients bring it back
		if list := p.MustRun(t, "backend", "list", "--json"); !strings.Contains(list, "without a byte") {
			return fmt.Errorf("the list lacks the cause: %s", list)
		}
		if warnings := fmt.Sprint(m.POPs[2].Status(t).Warnings); !strings.Contains(warnings, "the backend main is avoided") {
			return fmt.Errorf("a POP without clients warns only of %s", warnings)
		}
		return nil
	})

	clients.Wait()
	isImpatient.Store(true)
	isDead.Store(false)
	for _, p := range m.POPs[:2] {
		p.WaitFor(t, func() error {
			c := p.Connect(t, []byte("hello\n"))
			defer c.Close()
			if line, err := bufio.NewReader(c).ReadString('\n'); !strings.Contains(line, "Backend: main") {
				return fmt.Errorf("a client gets %q, %v", line, err)
			}
			return nil
		})
	}
}

// sendsWithin reports whether the client sends a byte in time. The deadline remains.
func sendsWithin(c net.Conn, limit time.Duration) bool {
	_ = c.SetReadDeadline(time.Now().Add(limit))
	n, _ := c.Read(make([]byte, 1))
	return n > 0
}
