package sites

import (
	"bufio"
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

const (
	workTime  = 50 * time.Millisecond
	crowdSize = 40 // visitors; half of them fill the listen queue of one worker, and the others wait at the gate
)

// startSyncWorker starts an app that accepts only when work has returned.
func startSyncWorker(t *testing.T, ln net.Listener, work func(*http.Request)) {
	t.Cleanup(func() { ln.Close() })
	go func() {
		for conn, err := ln.Accept(); err == nil; conn, err = ln.Accept() {
			if r, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
				work(r)
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok")
			}
			conn.Close()
		}
	}()
}

// startOneWorker starts a sync worker that stores the paths that it has run.
func startOneWorker(t *testing.T, ran *sync.Map) (addr string) {
	ln := harness.Listen(t)
	startSyncWorker(t, ln, func(r *http.Request) {
		ran.Store(r.URL.Path, true)
		<-time.After(workTime)
	})
	return ln.Addr().String()
}

func TestGateDropsCancelledRequestsAndLosesNoOthers(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, "EDGEPROXY_APP=web", "EDGEPROXY_CONNECT_TIMEOUT_MS=30000")
	near, far := m.POPs[0], m.POPs[1]
	var ran sync.Map
	const addBackend = "backend add %s --app web --region eu --addr %s --pop %s --wait 60s"
	harness.MustRunAt(t, near, "service add web --website --mode tcp")
	harness.MustRunAt(t, near, addBackend, "web-1", startOneWorker(t, &ran), near.Node)
	waitForPage(t, far, "/", "ok")

	var visitors sync.WaitGroup
	defer visitors.Wait()
	rush, endRush := context.WithCancel(t.Context())
	defer endRush()
	for i := range crowdSize {
		at := harness.ClientsOf(m.POPs[i%2].Listen)
		visitors.Go(func() {
			for rush.Err() == nil {
				if got := sendTo(t.Context(), at, "POST /", nil); !strings.Contains(got, "status 200") {
					t.Errorf("a patient visitor got %s", got)
					return
				}
			}
		})
	}
	harness.WaitForWarning(t, far, true, "web is overloaded", near.Node, "overload_gate: off")
	for _, p := range m.POPs {
		p.WaitFor(t, func() error {
			path := fmt.Sprint("/", time.Now().UnixNano())
			impatient, cancel := context.WithTimeout(t.Context(), 3*workTime)
			defer cancel()
			openPath(impatient, p, path)
			openPath(t.Context(), p, "/later")
			if _, hasRun := ran.Load(path); hasRun {
				return fmt.Errorf("the app runs the requests that were cancelled at %s", p.Node)
			}
			return nil
		})
	}

	near.Upgrade(t)
	harness.WaitForWarning(t, near, true, "web is overloaded")
	harness.MustRunAt(t, near, addBackend, "web-2", startOneWorker(t, &ran), near.Node)
	harness.MustRunAt(t, near, "backend drain web-1 --wait 60s")
}

func TestRequestLeavesAFarTLSBackendThatHangs(t *testing.T) {
	needs.Declare(t, needs.Time)
	m := harness.NewMesh(t, 2, "EDGEPROXY_APP=web", "EDGEPROXY_HEALTH_CHECK=off", "EDGEPROXY_BACKEND_WAIT_SECS=0")
	near, far := m.POPs[0], m.POPs[1]
	ln, flags := listenWithTLS(t, "") // it never accepts
	defer ln.Close()
	harness.MustRunAt(t, far, "service add web --http --mode tcp --connect-timeout 500ms")
	harness.MustRunAt(t, far, "backend add web-1 --app web --region eu --force --pop %s %s", near.Node, flags)
	far.WaitFor(t, func() error {
		sendTo(t.Context(), far, "POST /", nil)
		return far.Log.CheckLine("cannot connect to backend", "TLS handshake")
	})
}
