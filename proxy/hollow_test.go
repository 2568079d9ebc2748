package proxy

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// A web server with a short header timeout closes the POP's silent connection, which is the first.
func TestWebServerThatRespondsIsNotHollow(t *testing.T) {
	var connections atomic.Int32
	b := newBackend(t, func(c *net.TCPConn) {
		if connections.Add(1) > 1 {
			_, _ = c.Read(make([]byte, 100))
			_, _ = c.Write([]byte("HTTP/1.0 200 OK\r\n\r\n"))
		}
	})
	server := startSites(t, setup{targets: b.targets()}).server
	backend := &meshtest.Backends(server.router.Snapshot().Backends)[0]
	server.router.Update(&mesh.Snapshot{Services: []mesh.Service{site(backend.App)}}, time.Now())
	if server.ClosesAtOnce(t.Context(), backend) {
		t.Error("the backend counts as hollow")
	}
}

// closingLine takes rtt for a connect, and ends the connection after lifetime.
type closingLine struct {
	rtt, lifetime time.Duration
	err           error
}

func (l closingLine) Dial(context.Context, string, string) (net.Conn, error) {
	time.Sleep(l.rtt)
	if l.err != nil {
		return nil, l.err
	}
	near, far := testkit.Pipe()
	time.AfterFunc(l.lifetime, func() { far.Close() })
	return near, nil
}

func TestRoundTripsDoNotMakeACloseSlow(t *testing.T) {
	const ms = time.Millisecond
	server := New(Config{}, route.NewRouter(affinity.NewAddresses(0, 0)), nil, zerolog.Nop())
	for name, c := range map[string]struct {
		through         string
		line            closingLine
		closes, quickly bool
	}{
		"near forwarder":          {"", closingLine{lifetime: 240 * ms}, true, true},
		"near timeout":            {"", closingLine{lifetime: 260 * ms}, true, false},
		"far forwarder":           {"", closingLine{rtt: 300 * ms, lifetime: 600 * ms}, true, true},
		"far timeout":             {"", closingLine{rtt: 300 * ms, lifetime: 900 * ms}, true, false},
		"stays open":              {"", closingLine{rtt: 600 * ms, lifetime: time.Minute}, false, false},
		"forwarder behind a link": {"us-1", closingLine{rtt: 300 * ms, lifetime: 300 * ms}, true, true},
		"timeout behind a link":   {"us-1", closingLine{rtt: 300 * ms, lifetime: 600 * ms}, true, false},
		"reset behind a link":     {"us-1", closingLine{err: errors.New("dial tcp: connect: connection reset by peer")}, true, true},
		"refused behind a link":   {"us-1", closingLine{err: errors.New("dial tcp: connect: connection refused")}, false, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			server.dialer = &dialer.Dialer{TCP: c.line.Dial, Links: c.line}
			if closes, quickly := server.ProbeSilently(t.Context(), &mesh.Backend{Through: c.through}); closes != c.closes || quickly != c.quickly {
				t.Errorf("%s: closes %t, at once %t", name, closes, quickly)
			}
		})
	}
}
