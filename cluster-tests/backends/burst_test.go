package backends

import (
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// waitForShares waits until every POP has the backend and a report of the others.
func waitForShares(t *testing.T, m *harness.Mesh, id string) {
	t.Helper()
	for _, from := range m.POPs {
		harness.Eventually(t, harness.WaitTimeout, func() error { return from.CheckBackend("", id) })
		conn := from.ConnectToBackend(t, "")
		waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckConnections(id, 1) })
		conn.Close()
		waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckConnections(id, 0) })
	}
}

// TestHardLimitInABurst: with default settings, 120 clients that come at once get the 30 places of a
// backend. Two POPs reach it through links. It holds after an upgrade, too.
func TestHardLimitInABurst(t *testing.T) {
	needs.Declare(t, needs.Quiet) // POPs divide the places without one that is silent for 1.5 s
	harness.EachRelay(t, func(t *testing.T, relay string) {
		b := harness.StartBackend(t, "db", "sa")
		m := harness.NewMesh(t, 3, harness.NoHealthChecks, relay)
		m.POPs[0].MustRun(t, "backend", "add", "db", "--app", "myapp", "--region", "sa", "--addr", b.Addr.String(), "--soft", "1", "--hard", "30", "--pop", m.POPs[0].Status(t).Node)
		burst := func(pops ...*harness.POP) {
			t.Helper()
			waitForShares(t, m, "db")
			open := harness.OpenBurst(t, 120/len(pops), pops...)
			if len(open) < 27 || len(open) > 33 {
				t.Errorf("%d of 120 clients at %d POPs got in, want 27 to 33", len(open), len(pops))
			}
			harness.CloseAll(open)
			waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckConnections("db", 0) })
		}
		burst(m.POPs...)
		burst(m.POPs[2])
		m.POPs[1].Upgrade(t)
		burst(m.POPs...)
	})
}

// TestHardLimitForRequests: short requests at three POPs use the places of a backend and no more, and all are answered.
func TestHardLimitForRequests(t *testing.T) {
	needs.Declare(t, needs.Quiet)
	var mu sync.Mutex
	var working, peak int
	count := func(n int) {
		mu.Lock()
		defer mu.Unlock()
		working += n
		peak = max(peak, working)
	}
	app := harness.StartWebApp(t, "web", func(http.ResponseWriter, *http.Request) {
		count(1)
		time.Sleep(50 * time.Millisecond) // the app's work
		count(-1)
	})
	m := harness.NewMesh(t, 3, harness.NoHealthChecks, "EDGEPROXY_APP=myapp")
	m.POPs[0].MustRun(t, "service", "add", "myapp", "--mode", "tcp", "--http=1.1")
	m.POPs[0].MustRun(t, "backend", "add", "web", "--app", "myapp", "--region", "sa", "--addr", app, "--hard", "30", "--pop=")
	var visitors []harness.Visitor
	for _, p := range m.POPs {
		v := harness.NewVisitor(t, p.ListenAddr(), false)
		harness.Eventually(t, harness.WaitTimeout, func() error { return v.Check("http://app.test/", "", "200", "http://app.test") })
		visitors = append(visitors, v)
	}
	var clients sync.WaitGroup
	for i := range 120 {
		clients.Go(func() {
			for range 10 {
				if err := visitors[i%3].Check("http://app.test/", "", "200", "http://app.test"); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	if clients.Wait(); peak < 27 || peak > 33 {
		t.Errorf("the app had %d requests at once, want 27 to 33", peak)
	}
}
