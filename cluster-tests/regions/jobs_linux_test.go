//go:build slow

package regions

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// workers is the backends of an app. They respond to most paths with their ID. A test may add handlers.
type workers struct {
	*http.ServeMux
	t *testing.T

	mu         sync.Mutex
	busy, peak int // requests for jobs and for /work, at all backends
}

// backendKey is the key of the backend's ID in the context of a request.
type backendKey struct{}

func backendOf(r *http.Request) string { return r.Context().Value(backendKey{}).(string) }

// workTime is how long a request for /work takes, unless its connection ends.
const workTime = 200 * time.Millisecond

func newWorkers(t *testing.T) *workers {
	w := &workers{ServeMux: http.NewServeMux(), t: t}
	w.HandleFunc("/", func(res http.ResponseWriter, r *http.Request) { fmt.Fprint(res, backendOf(r)) })
	w.HandleFunc("/work", func(_ http.ResponseWriter, r *http.Request) {
		defer w.occupy()()
		_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice the end of the connection
		harness.WaitUntil(r.Context(), time.Now().Add(workTime))
	})
	return w
}

func (w *workers) serve(id string, ln net.Listener) {
	withID := func(net.Listener) context.Context { return context.WithValue(context.Background(), backendKey{}, id) }
	server := &http.Server{Handler: w.ServeMux, BaseContext: withID}
	go func() { _ = server.Serve(ln) }()
	w.t.Cleanup(func() { server.Close() })
}

// occupy counts a request until the caller calls release.
func (w *workers) occupy() (release func()) {
	add := func(n int) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.busy += n
		w.peak = max(w.peak, w.busy)
	}
	add(1)
	return func() { add(-1) }
}

// takePeak returns the most requests that the backends had at once since the last call.
func (w *workers) takePeak() (peak int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	peak, w.peak = w.peak, w.busy
	return peak
}

// job is a POST that stays at its backend until the test releases it, even if its client leaves.
type job struct {
	t               *testing.T
	cancel, release context.CancelFunc // the client leaves; the backend responds
	replies         chan reply

	runs        atomic.Int32
	arrival     atomic.Pointer[arrival] // the latest
	isCancelled atomic.Bool             // the backend has seen the end of the connection
}

type arrival struct {
	backend string
	from    *harness.POP // that has connected to the backend
}

var jobCount atomic.Int64

// send sends a job to a POP, and returns at once.
func (a *app) send(p *harness.POP) *job {
	request, cancel := context.WithCancel(a.t.Context())
	work, release := context.WithCancel(a.t.Context())
	j := &job{t: a.t, cancel: cancel, release: release, replies: make(chan reply, 1)}
	pattern := fmt.Sprint("POST /job/", jobCount.Add(1))
	a.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		defer a.occupy()()
		_, _ = io.Copy(io.Discard, r.Body)
		defer context.AfterFunc(r.Context(), func() { j.isCancelled.Store(true) })()
		j.runs.Add(1)
		j.arrival.Store(&arrival{backend: backendOf(r), from: a.mesh.popAt(r.RemoteAddr)})
		<-work.Done()
		fmt.Fprint(w, backendOf(r))
	})
	go func() { j.replies <- a.ask(request, p, pattern) }()
	return j
}

// occupyFrom sends a job to a POP, and waits until a backend has it.
func (a *app) occupyFrom(p *harness.POP) (*job, arrival) {
	a.t.Helper()
	j := a.send(p)
	return j, j.awaitArrival()
}

// occupyAsGuest is occupyFrom for the sender. It checks that a home has connected to the backend.
func (a *app) occupyAsGuest() (*job, arrival) {
	a.t.Helper()
	j, at := a.occupyFrom(a.mesh.sender)
	if at.from == a.mesh.sender {
		a.t.Fatal("the job is no guest")
	}
	return j, at
}

func (j *job) awaitArrival() arrival {
	j.t.Helper()
	harness.Eventually(j.t, harness.WaitTimeout, func() error {
		if len(j.replies) > 0 && j.arrival.Load() == nil {
			j.t.Fatalf("the job has reached no backend: %s", <-j.replies)
		}
		return errorUnless(j.arrival.Load() != nil, "the job has reached no backend")
	})
	return *j.arrival.Load()
}

// finish lets the backend respond, and returns what the client got. The job must not have run twice.
func (j *job) finish() reply {
	j.t.Helper()
	j.release()
	r := <-j.replies
	if runs := j.runs.Load(); runs > 1 {
		j.t.Errorf("a POST has run %d times: %s", runs, r)
	}
	return r
}

// expectOK is finish for a job that must succeed.
func (j *job) expectOK() reply {
	j.t.Helper()
	r := j.finish()
	if !r.isOK() {
		j.t.Fatalf("a job has failed: %s", r)
	}
	return r
}

func errorUnless(holds bool, message string) error {
	if holds {
		return nil
	}
	return errors.New(message)
}
