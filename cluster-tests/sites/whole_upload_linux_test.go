package sites

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func longUpload() io.Reader { return strings.NewReader(strings.Repeat("x", 2<<20)) }

// startSocketWorker returns two POPs. The first has an app at a Unix socket that accepts only when work has returned.
func startSocketWorker(t *testing.T, work func(*http.Request)) []*harness.POP {
	dir := socketDir(t)
	ln, err := net.Listen("unix", dir+"/app")
	if err != nil {
		t.Fatal(err)
	}
	startSyncWorker(t, ln, work)
	pops := harness.NewMesh(t, 2, "EDGEPROXY_APP=web", "EDGEPROXY_SOCKET_ROOTS="+dir, "EDGEPROXY_CONNECT_TIMEOUT_MS=30000").POPs
	harness.MustRunAt(t, pops[0], "service add web --website --mode tcp")
	harness.MustRunAt(t, pops[0], "backend add web-1 --app web --addr unix:%s/app", dir)
	waitForPage(t, pops[1], "/", "ok")
	return pops
}

func TestUploadThatHasReachedASocketArrivesWhole(t *testing.T) {
	needs.Declare(t, needs.Time)
	leaves, results := make(chan func(), 1), make(chan error, 1)
	pops := startSocketWorker(t, func(r *http.Request) {
		if r.Method == http.MethodPut {
			(<-leaves)()
			<-time.After(200 * time.Millisecond) // the app is busy
			_, err := io.Copy(io.Discard, r.Body)
			results <- err
		}
	})
	for _, p := range pops {
		ctx, leave := context.WithCancel(t.Context())
		leaves <- leave
		if got := sendTo(ctx, p, "PUT /", longUpload()); ctx.Err() == nil {
			t.Fatalf("the upload has not reached the app: %s", got)
		}
		if err := <-results; err != nil {
			t.Errorf("the upload at %s was cut: %v", p.Node, err)
		}
	}
}

func TestUploadThatWaitsAtTheGateIsDroppedWhole(t *testing.T) {
	needs.Declare(t, needs.Time)
	var ran sync.Map
	pops := startSocketWorker(t, func(r *http.Request) {
		ran.Store(r.URL.Path, true)
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			t.Errorf("an upload was cut: %v", err)
		}
		<-time.After(50 * time.Millisecond)
	})
	var visitors sync.WaitGroup
	defer visitors.Wait()
	rush, endRush := context.WithCancel(t.Context())
	defer endRush()
	at := harness.ClientsOf(pops[0].Listen)
	for range crowdSize {
		visitors.Go(func() {
			for rush.Err() == nil {
				sendTo(t.Context(), at, "POST /", nil)
			}
		})
	}
	for _, p := range pops {
		p.WaitFor(t, func() error { // the gate must first wake
			path := fmt.Sprint("/", time.Now().UnixNano())
			impatient, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
			defer cancel()
			sendTo(impatient, p, "PUT "+path, longUpload())
			sendTo(t.Context(), p, "POST /later", nil)
			if _, hasRun := ran.Load(path); hasRun {
				return fmt.Errorf("the app runs the uploads that were cancelled at %s", p.Node)
			}
			return nil
		})
	}
}
