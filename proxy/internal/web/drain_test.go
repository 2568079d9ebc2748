package web_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/web"
)

func TestDrainEndsOnlyStreams(t *testing.T) {
	const (
		get, post   = "GET / HTTP/1.1\nHost: h\n", "POST / HTTP/1.1\nHost: h\n"
		call        = post + "Content-Type: application/grpc\n"
		whole, open = "Content-Length: 1\n\nx", "Transfer-Encoding: chunked\n\n1\nx\n"
		upgrade     = "Connection: Upgrade\nUpgrade: websocket\n\n"
	)
	answer := func(kind string) string { return fmt.Sprintf("HTTP/1.1 200 OK\nContent-Type: %s\n%s", kind, open) }
	for name, test := range map[string]struct {
		request, answer string
		age             time.Duration
		ended           int
	}{
		"WebSocket":                 {get + upgrade, "HTTP/1.1 101 OK\n" + upgrade, time.Second, 1},
		"events":                    {get + "\n", answer("text/event-stream"), time.Second, 1},
		"stream of the server":      {call + whole, answer("application/grpc"), 5 * time.Second, 1},
		"stream of the client":      {call + open, "", 5 * time.Second, 1},
		"slow unary call":           {call + whole, "", 20 * time.Second, 0},
		"answer of a unary call":    {call + whole, answer("application/grpc"), time.Second, 0},
		"slow POST":                 {post + whole, "", 20 * time.Second, 0},
		"upload":                    {post + open, "", 20 * time.Second, 0},
		"download without a length": {get + "\n", answer("text/csv"), 20 * time.Second, 0},
		"download without a buffer": {get + "\n", answer("text/csv\nX-Accel-Buffering: no"), 20 * time.Second, 0},
	} {
		inBubble(t, mesh.Service{}, "", func(r *rig) {
			r.app = func(conn net.Conn, _ *http.Request) {
				go client{conn: conn}.send(test.answer)
				_, _ = io.Copy(io.Discard, conn)
			}
			near, far := net.Pipe()
			defer near.Close()
			c := r.listener.NewClient(netip.MustParseAddrPort("203.0.113.7:4711"), netip.MustParseAddrPort("192.0.2.2:80"))
			c.Serve(servedPipe{far, func() {}})
			go io.Copy(io.Discard, near)
			client{conn: near}.send(test.request)
			time.Sleep(test.age)
			ended := c.EndStreams(func(web.Route) bool { return true })
			time.Sleep(5 * time.Second)
			if left := int(r.router.Slots.Get("a").Connections()); len(ended) != test.ended || left != 1-test.ended {
				r.t.Errorf("%s: %d ended and %d left, want %d ended", name, len(ended), left, test.ended)
			}
		})
	}
}
