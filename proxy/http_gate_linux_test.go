package proxy

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/backlog"
)

// oneWorker returns a backend that accepts and serves 20 requests a second.
func oneWorker(t *testing.T) target {
	ln := listen(t)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for range time.Tick(50 * time.Millisecond) {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			if _, err := http.ReadRequest(bufio.NewReader(conn)); err == nil {
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok")
			}
			conn.Close()
		}
	}()
	return target{id: "a", app: "web", addr: ln.Addr().(*net.TCPAddr).AddrPort()}
}

func TestGateRefusesWaitersWhenMemoryIsShort(t *testing.T) {
	needs.Slow(t)
	r := startSites(t, setup{OverloadGates: new(backlog.Gates), targets: []target{oneWorker(t)}}, site("web"))
	plan := memtune.NoLimit
	plan.Waiting = 2
	r.server.LimitMemory(plan)
	var visitors sync.WaitGroup
	var wasRefused atomic.Bool
	for range 40 {
		b := r.browser(t, "HTTP/1.1")
		visitors.Go(func() {
			for !wasRefused.Load() && !t.Failed() {
				res, err := b.open(t, "GET", "/", nil)
				if err == nil && res.Close {
					readAnswer(res, err).expect(t, 503, "")
					wasRefused.Store(true)
				} else {
					readAnswer(res, err).expect(t, 200, "ok")
				}
			}
		})
	}
	defer visitors.Wait()
	eventually(t, "a request is refused", wasRefused.Load)
	visitors.Wait()
	r.browser(t, "HTTP/1.1").get(t, "/").expect(t, 200, "ok")
}
