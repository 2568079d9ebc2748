package proxy

import (
	"fmt"
	"io"
	"net/http"
	"runtime"
	"slices"
	"testing"
	"time"
	"weak"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// expectSnapshotCollected gives the router a copy of its snapshot, and waits until the old one is collected.
func (r *relay) expectSnapshotCollected(t *testing.T) {
	t.Helper()
	next := *r.router.Snapshot()
	old := weak.Make(r.router.Snapshot())
	r.router.Update(&next, time.Now())
	eventually(t, "the old snapshot is collected", func() bool {
		runtime.GC()
		return old.Value() == nil
	})
}

func TestConnectionHoldsNoSnapshot(t *testing.T) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			b := newBackend(t, echo)
			r := start(t, impl.make, setup{targets: []target{{id: "a", addr: b.addr}}})
			c := dial(t, r.addr)
			roundTrip(t, c)
			r.expectSnapshotCollected(t)
			roundTrip(t, c)
		})
	}
}

func TestHTTPClientHoldsNoSnapshot(t *testing.T) {
	needs.Slow(t)
	guards := guardSamples(t)
	guards["max_body"] = guardSample{value: "off"} // no guard
	for kind, c := range map[string]struct {
		proto, head string
		headers     []string
	}{
		"WebSocket":    {"HTTP/1.1", "101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket", []string{"Connection", "Upgrade", "Upgrade", "websocket"}},
		"event stream": {"HTTP/2.0", "200 OK\r\nContent-Type: text/event-stream", nil},
		"download":     {"HTTP/1.1", "200 OK\r\nContent-Length: 1000000000", nil},
		"idle":         {"HTTP/1.1", fmt.Sprint("200 OK\r\nContent-Length: ", firstPart), nil},
	} {
		for name, guard := range guards {
			t.Run(kind+", "+name, func(t *testing.T) {
				app := webBackend(t, "a", stayingOpen(t, c.head))
				app.hard = 10 // so that streams are counted
				sso := webBackend(t, "b", saying("")).of("sso")
				cfg := setup{Forwarders: loopback, targets: []target{app, sso}}
				r := startSites(t, cfg, withRoutes(t, site("web"), "/ "+name+"="+guard.value))
				b := r.browser(t, c.proto)
				b.transport.TLSClientConfig.Certificates = guard.certs
				res, err := b.open(t, http.MethodGet, "/", nil, slices.Concat(guard.headers, c.headers)...)
				if err != nil {
					t.Fatal(err)
				}
				defer res.Body.Close()
				if _, err := io.CopyN(io.Discard, res.Body, firstPart); err != nil {
					t.Fatalf("status %d: %v", res.StatusCode, err)
				}
				r.expectSnapshotCollected(t)
				if r.Active() != 1 || res.Request.Context().Err() != nil {
					t.Error("the snapshot stayed until the client had left")
				}
			})
		}
	}
}

const firstPart = 64 << 10

// stayingOpen returns a handler that sends a status with headers, and firstPart bytes. It then waits until the test ends.
func stayingOpen(t *testing.T, head string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		c, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer c.Close()
		fmt.Fprintf(c, "HTTP/1.1 %s\r\n\r\n%s", head, make([]byte, firstPart))
		<-t.Context().Done()
	}
}
