package backends

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

const jobsPerPOP = 4

// singleWorker is a backend with --hard 1, whose jobs last until the test ends them.
type singleWorker struct {
	running atomic.Int64
	finish  chan struct{}
	clients sync.WaitGroup
}

// queueJobs starts a mesh, and returns when one job runs and the others wait at all POPs.
func queueJobs(t *testing.T, pops int) (*harness.Mesh, *singleWorker) {
	m := harness.NewMesh(t, pops, harness.NoHealthChecks, harness.LongConnectTimeout, "EDGEPROXY_APP=jobs")
	w := &singleWorker{finish: make(chan struct{})}
	addr := harness.StartWebApp(t, "worker", func(http.ResponseWriter, *http.Request) {
		if n := w.running.Add(1); n > 1 {
			t.Errorf("the worker has %d jobs at once", n)
		}
		defer w.running.Add(-1)
		select {
		case <-w.finish:
		case <-t.Context().Done():
		}
	})
	harness.MustRunAt(t, m.POPs[0], "service add jobs --mode tcp --http --affinity-ttl 0 --long-jobs --answer-timeout 10m --queue-timeout 10m")
	harness.MustRunAt(t, m.POPs[0], "backend add worker --app jobs --region sa --pop= --addr %s --hard 1 --wait 60s", addr)
	waitForAll(t, m.POPs, func(p *harness.POP) error { return p.CheckConnections("worker", 0) })
	for _, p := range m.POPs {
		visitor := harness.NewVisitor(t, p.ListenAddr(), false)
		for range jobsPerPOP {
			w.clients.Go(func() {
				if err := visitor.Check("http://app.test/", "job", "200 OK", "worker"); err != nil {
					t.Error(err)
				}
			})
		}
	}
	t.Cleanup(w.clients.Wait)
	waitForQueues(t, m, pops*jobsPerPOP-1)
	return m, w
}

// waitForQueues waits until the metrics of the POPs count so many waiting jobs.
func waitForQueues(t *testing.T, m *harness.Mesh, want int) {
	t.Helper()
	harness.Eventually(t, harness.WaitTimeout, func() error {
		var waiting float64
		for _, p := range m.POPs {
			waiting += p.Metric(t, "edgeproxy_http_queued_requests", `app="jobs"`)
		}
		if int(waiting) != want {
			return fmt.Errorf("%v jobs wait", waiting)
		}
		return nil
	})
}

// finishJobs ends so many jobs, each when it has begun.
func (w *singleWorker) finishJobs(t *testing.T, n int) {
	t.Helper()
	for i := range n {
		harness.Eventually(t, harness.WaitTimeout, func() error {
			select {
			case w.finish <- struct{}{}:
				return nil
			default:
				return fmt.Errorf("job %d of %d does not begin", i+1, n)
			}
		})
	}
}

func TestQueuesOfOldProcessesKeepTheLimit(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Time, needs.Quiet) // an old process waits only 5 s for its successor
	for _, pops := range []int{1, 3} {
		t.Run(fmt.Sprint(pops, " POPs"), func(t *testing.T) {
			m, w := queueJobs(t, pops)
			for _, p := range m.POPs {
				p.Upgrade(t)
			}
			waitForQueues(t, m, pops*jobsPerPOP-1)
			w.finishJobs(t, 2)
			m.POPs[0].Upgrade(t) // the oldest process now asks the newest
			w.finishJobs(t, pops*jobsPerPOP-2)
			w.clients.Wait()
		})
	}
}

func TestQueueOfAnOldProcessOutlivesItsSuccessor(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, w := queueJobs(t, 1)
	m.POPs[0].Upgrade(t)
	if err := syscall.Kill(m.POPs[0].PID, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	w.finishJobs(t, jobsPerPOP)
	w.clients.Wait()
}

// An old process does not learn of a drain, so the wait for that must include its queue.
func TestDrainWaitsForTheQueueOfAnOldProcess(t *testing.T) {
	needs.Declare(t, needs.Time)
	m, w := queueJobs(t, 1)
	m.POPs[0].Upgrade(t)
	waitForQueues(t, m, jobsPerPOP-1)
	code, out, stderr := m.POPs[0].Run(t, "backend", "drain", "worker", "--wait", "1s")
	if want := fmt.Sprint(jobsPerPOP, " connections"); code == 0 || !strings.Contains(out+stderr, want) {
		t.Errorf("exit code %d, want a failure that names %s: %s%s", code, want, out, stderr)
	}
	w.finishJobs(t, jobsPerPOP)
	harness.MustRunAt(t, m.POPs[0], "backend drain worker --wait 60s")
}
