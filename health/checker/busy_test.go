package checker

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

const jobTime = 2 * time.Minute

// worker responds to checks only when a job ends.
type worker struct {
	jobEnds             chan string // the status for the check
	isIdle, hasVanished atomic.Bool
	served, checks      atomic.Uint32
}

func (w *worker) busy(string) (time.Duration, uint32) {
	if w.isIdle.Load() {
		return 0, 0
	}
	return jobTime, w.served.Load()
}

func (w *worker) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	if w.hasVanished.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	near, far := testkit.Pipe()
	go func() {
		defer far.Close()
		if _, err := http.ReadRequest(bufio.NewReader(far)); err != nil {
			return
		}
		w.checks.Add(1)
		select {
		case status := <-w.jobEnds:
			_, _ = io.WriteString(far, "HTTP/1.1 "+status+" X\r\n\r\n")
		case <-ctx.Done():
		}
	}()
	return near, nil
}

func (w *worker) failBetweenJobs() {
	for range target(0).Check.Fall {
		time.Sleep(10 * time.Second)
		w.jobEnds <- "503"
	}
}

// withWorkers checks n backends that all behave like w.
func withWorkers(t *testing.T, n int, test func(t *testing.T, c *Checker, w *worker)) {
	synctest.Test(t, func(t *testing.T) {
		w := &worker{jobEnds: make(chan string)}
		c := New(Config{Dial: w.dial, Busy: w.busy}, zerolog.Nop())
		for i := range n {
			b := target(i)
			b.Check.Kind, b.Check.Path, b.Check.From, b.Check.Below = mesh.CheckHTTP, "/", 200, 400
			b.Start.Known, b.Start.Up = true, true
			c.Reassign(nil, []Target{b})
		}
		go c.Run(t.Context())
		test(t, c, w)
	})
}

func TestBusyWorkerIsUpUntil(t *testing.T) {
	for name, test := range map[string]struct {
		afterAMinute func(w *worker)
		upFor        time.Duration // from then on
	}{
		"its job time ends":               {func(*worker) {}, jobTime - time.Minute},
		"the time of its next job ends":   {func(w *worker) { w.jobEnds <- "204" }, jobTime},
		"a job time has had no responses": {func(w *worker) { w.served.Add(1) }, 2*jobTime - time.Minute},
		"it responds with 503":            {(*worker).failBetweenJobs, 0},
		"it has a free slot":              {func(w *worker) { w.isIdle.Store(true) }, 0},
		"it accepts no connection":        {func(w *worker) { w.hasVanished.Store(true) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withWorkers(t, 1, func(t *testing.T, c *Checker, w *worker) {
				time.Sleep(time.Minute)
				if checks, failed := w.checks.Load(), c.Failed.Load(); checks != 2 || failed != 0 {
					t.Fatalf("the worker has got %d checks, and %d have failed", checks, failed)
				}
				test.afterAMinute(w)
				if took := within(t, c, "b0", false, test.upFor+20*time.Second); took < test.upFor {
					t.Errorf("it is down after %v, want %v", took, test.upFor)
				}
			})
		})
	}
}

func TestBusyWorkersDelayNoOtherCheck(t *testing.T) {
	withWorkers(t, maxRunning, func(t *testing.T, c *Checker, _ *worker) {
		time.Sleep(4 * time.Second)
		c.Reassign(nil, []Target{target(999)})
		within(t, c, "b999", true, 2*time.Second)
	})
}
