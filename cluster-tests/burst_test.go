package clustertests

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// peakConnections returns the greatest number of clients that were connected at once.
func peakConnections(d *harness.StoppableBackend) int {
	d.Mu.Lock()
	defer d.Mu.Unlock()
	return d.Peak
}

const hardLimit = 100

// TestBurst: 900 clients in one region connect to five POPs, 2,000 per second,
// and stay. All are served, because the backends have room for 1,000. No backend
// gets more than 110 % of its hard limit, or 100 % with strict limits.
//
// It does not run beside other tests, because a POP that waits for a core learns
// late what the other POPs do. Other programs may still disturb it, so best
// effort has three tries.
func TestBurst(t *testing.T) {
	const want = hardLimit * 11 / 10
	worst := 0
	for try := 1; try == 1 || try <= 3 && worst > want; try++ {
		t.Run(fmt.Sprintf("best effort %d", try), func(t *testing.T) {
			var refused int
			if refused, worst = runBurst(t); refused > 0 {
				t.Errorf("%d clients refused, though there was room for more", refused)
			}
		})
	}
	if worst > want {
		t.Errorf("%d connections at one backend, want %d at most", worst, want)
	}
	t.Run("strict", func(t *testing.T) {
		for try := 1; ; try++ {
			refused, worst := runBurst(t, "EDGEPROXY_STRICT_LIMITS=on")
			if worst > hardLimit {
				t.Errorf("%d connections at one backend, want %d at most", worst, hardLimit)
			}
			if refused == 0 {
				break
			}
			if try == 3 { // a client waits a second for a right, which may arrive later on a busy machine
				t.Errorf("%d clients refused, though there was room for more", refused)
				break
			}
		}
	})
}

// runBurst lets 900 clients connect to a new mesh of five POPs with room for 1,000.
// It returns how many were refused, and the greatest number of connections at one
// backend.
func runBurst(t *testing.T, env ...string) (refused, worst int) {
	const backends, clients = 10, 900
	var doors []*harness.StoppableBackend
	var rows []harness.Row
	for i := range backends {
		d := harness.NewStoppableBackend(t)
		r := harness.BackendRow(fmt.Sprintf("b%d", i), []string{"sa", "us"}[i%2], d.Addr)
		r.Soft, r.Hard = 80, hardLimit
		doors, rows = append(doors, d), append(rows, r)
	}
	m := harness.PlanMesh(t, 5, slices.Concat(harness.TrustProxyHeaders, env, []string{harness.NoHealthChecks})...)
	m.POPs[0].Seed(t, rows...)
	m.Start(t)
	for _, p := range m.POPs {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return p.CheckState("b9", "up") })
	}
	if len(env) > 0 {
		harness.Eventually(t, harness.ConvergeTimeout, func() error { return checkHomes(t, m, backends) })
	}
	var turned atomic.Int64
	var all sync.WaitGroup
	var mu sync.Mutex
	var open []*harness.ClientConn
	ticker := time.NewTicker(500 * time.Microsecond)
	defer ticker.Stop()
	for i := range clients {
		<-ticker.C
		all.Go(func() {
			from := fmt.Sprintf("200.160.%d.%d", i/250, 1+i%250)
			v, err := m.POPs[i%5].DialBackend(from)
			if err != nil {
				turned.Add(1)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			open = append(open, v)
		})
	}
	all.Wait()
	total := 0
	for _, d := range doors {
		total += peakConnections(d)
		worst = max(worst, peakConnections(d))
	}
	for _, v := range open {
		v.Close()
	}
	refused = int(turned.Load())
	t.Logf("%d served, %d refused, at most %d at one backend", total, refused, worst)
	return refused, worst
}

// checkHomes returns an error until all POPs agree which POP grants the rights to each backend.
func checkHomes(t *testing.T, m *harness.Mesh, backends int) error {
	homes := map[string]string{}
	for _, p := range m.POPs {
		known := 0
		for line := range strings.Lines(p.MustRequest(t, "GET", "/metrics", "").Body) {
			match := rightsMetric.FindStringSubmatch(line)
			if match == nil {
				continue
			}
			known++
			backend, home := match[1], match[2]
			if homes[backend] == "" {
				homes[backend] = home
			}
			if homes[backend] != home {
				return fmt.Errorf("the rights to %s are granted by %s and by %s", backend, homes[backend], home)
			}
		}
		if known < backends {
			return fmt.Errorf("%d of %d backends have somebody who grants rights", known, backends)
		}
	}
	return nil
}

var rightsMetric = regexp.MustCompile(`^edgeproxy_backend_rights{backend="([^"]+)",home="([^"]+)"}`)
