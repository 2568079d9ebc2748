package backends

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const poolWorkers = 3

// TestPOPsShareSingleWorkers: requests queue at three POPs, while one of them restarts, goes back to the last release and returns.
// No request fails. After each step, one POP alone gets all workers.
func TestPOPsShareSingleWorkers(t *testing.T) {
	needs.Declare(t, needs.Time)
	released := harness.BuildLastRelease(t)
	m := harness.PlanMesh(t, 3, harness.NoHealthChecks, "EDGEPROXY_APP=web", "EDGEPROXY_BACKEND_WAIT_SECS=60")
	steady, changing := m.POPs[:2], m.POPs[2]
	changing.Program = filepath.Join(t.TempDir(), "edgeproxy")
	installProgram(t, changing, harness.Binary)
	m.Start(t)
	pool := startWorkerPool(t, m)

	visitDuring(t, steady, func() {
		changing.Stop(t)
		changing.Start(t)
	})
	pool.occupyFrom(t, changing)
	for _, program := range []string{released, harness.Binary} {
		installProgram(t, changing, program)
		visitDuring(t, m.POPs, func() { changing.Upgrade(t) })
		pool.occupyFrom(t, steady[0])
		pool.occupyFrom(t, changing)
	}
}

// installProgram sets the program of the POP's next process.
func installProgram(t *testing.T, p *harness.POP, program string) {
	if err := os.Symlink(program, p.Program+".new"); err != nil {
		t.Fatal(err)
	}
	harness.Rename(t, p.Program+".new", p.Program)
}

// workerPool is an app whose backends each have a hard limit of 1.
type workerPool struct {
	gate sync.RWMutex // requests stay at their workers while it is locked
	busy atomic.Int64
}

func startWorkerPool(t *testing.T, m *harness.Mesh) *workerPool {
	pool := &workerPool{}
	harness.MustRunAt(t, m.POPs[0], "service add web --mode tcp --http --affinity-ttl 0")
	for i := range poolWorkers {
		addr := harness.StartWebApp(t, "worker", pool.work)
		harness.MustRunAt(t, m.POPs[0], "backend add web-%d --app web --region sa --pop= --addr %s --hard 1 --wait 60s", i, addr)
	}
	waitForAll(t, m.POPs, func(p *harness.POP) error { return postJob(t, p.ListenAddr()) })
	return pool
}

func (w *workerPool) work(_ http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		return // a POP's own check
	}
	w.busy.Add(1)
	defer w.busy.Add(-1)
	w.gate.RLock()
	defer w.gate.RUnlock()
	time.Sleep(50 * time.Millisecond) // the app's work
}

// occupyFrom waits until requests of one POP hold all workers at once, and lets them end.
func (w *workerPool) occupyFrom(t *testing.T, p *harness.POP) {
	t.Helper()
	var visitors sync.WaitGroup
	defer visitors.Wait()
	w.gate.Lock()
	defer w.gate.Unlock()
	for range poolWorkers {
		visitors.Go(func() {
			if err := postJob(t, p.ListenAddr()); err != nil {
				t.Errorf("alone at %s: %v", p.Node, err)
			}
		})
	}
	harness.Eventually(t, harness.WaitTimeout, func() error {
		if busy := w.busy.Load(); busy != poolWorkers {
			return fmt.Errorf("%s has %d of %d workers", p.Node, busy, poolWorkers)
		}
		return nil
	})
}

// visitDuring keeps two visitors busy at each POP, so that some always wait. Each gets responses before and after the event.
func visitDuring(t *testing.T, pops []*harness.POP, event func()) {
	var visitors sync.WaitGroup
	defer visitors.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	served := make([]chan struct{}, 2*len(pops))
	for i := range served {
		served[i] = make(chan struct{})
		node, addr := pops[i/2].Node, pops[i/2].ListenAddr()
		visitors.Go(func() {
			if err := postJobs(ctx, t, addr, served[i]); err != nil {
				t.Errorf("at %s: %v", node, err)
			}
		})
	}
	awaitResponses := func() {
		for _, next := range served {
			<-next
		}
	}
	awaitResponses()
	event()
	awaitResponses()
}

// postJobs sends requests until ctx ends or one fails. It offers each response to served, and closes that at the end.
func postJobs(ctx context.Context, t *testing.T, addr string, served chan<- struct{}) error {
	defer close(served)
	for ctx.Err() == nil {
		if err := postJob(t, addr); err != nil {
			return err
		}
		select {
		case served <- struct{}{}:
		default:
		}
	}
	return nil
}

// postJob sends a POST on a new connection, so that no repeat hides a failure.
func postJob(t *testing.T, addr string) error {
	v := harness.NewVisitor(t, addr, false)
	v.Transport.DisableKeepAlives = true
	return v.Check("http://app.test/", "job", "200 OK", "http://app.test")
}
