package web_test

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/access"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"github.com/edgeproxy/edgeproxy/proxy/internal/overdue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/internal/spool"
	"github.com/edgeproxy/edgeproxy/proxy/internal/upstream"
	"github.com/edgeproxy/edgeproxy/proxy/internal/web"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

// The tests of package proxy use sockets. These use pipes, in order to test times in a bubble.

// rig is a port with one site and one backend.
type rig struct {
	t           *testing.T
	server      *web.Server
	router      *route.Router
	store       *spool.Store
	affinity    *affinity.Addresses
	listener    *web.Listener
	site        *web.Site
	rested      chan struct{}
	app         func(conn net.Conn, r *http.Request) // answers one request
	serveConn   func(net.Conn)                       // replaces app, unless it is nil
	dialMu      sync.Mutex                           // serializes the writes of early
	early       upstream.Early                       // of the last dial
	refusing    atomic.Pointer[string]               // the id of a backend that refuses connects
	dials       atomic.Int64
	arrived     atomic.Int64
	descriptors atomic.Int64
}

// limits are those of the rig.
var limits = spool.Limits{BodyMemory: 64 << 10, Spill: 1 << 20, Memory: 64 << 20, Body: 2 << 20, Client: 3 << 20, ClientFiles: 9, Disk: 8 << 20}

func answerOK(conn net.Conn, r *http.Request) {
	if _, err := io.Copy(io.Discard, r.Body); err == nil {
		fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
	}
}

// inBubble runs a test with a rig whose service has these settings.
func inBubble(t *testing.T, service mesh.Service, through string, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, rested: make(chan struct{}), app: answerOK, affinity: affinity.NewAddresses(0, 0)}
		snap := mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, mesh.Rows{Backends: [][]any{{"a", "web", "eu", "192.0.2.1", int64(80), nil, nil, nil, nil, nil}}}, nil)
		meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Through = through })
		router := route.NewRouter(r.affinity)
		router.Update(snap, time.Now())
		r.store = spool.NewStore(t.TempDir(), limits, r)
		server := web.NewServer(web.Config{Router: router, Overdue: &overdue.Monitor{Router: router}, Finder: search.NewFinder(router), Dialer: r, Gate: r,
			Guard: access.NewGuard(time.Now()), Store: r.store}, zerolog.Nop())
		server.Configure(web.Settings{Attempts: 3, IdleTimeout: time.Hour, ClientIdle: 75 * time.Second, BodyTimeout: 30 * time.Second})
		service.App, service.HTTP = "web", mesh.HTTP1
		r.server, r.router = server, router
		r.site, r.listener = server.NewSite(service), server.NewListener(r)
		test(r)
		select {
		case <-r.rested:
		default:
			close(r.rested)
		}
		time.Sleep(2 * time.Hour) // the bubble fails if a goroutine is left
		if n := router.Slots.Get("a").Connections(); n != 0 {
			t.Errorf("%d places are still taken", n)
		}
		if n := r.descriptors.Load(); n != 0 {
			t.Errorf("%d descriptors are still taken", n)
		}
	})
}

func (r *rig) Find(string) web.Target                         { return web.Target{Site: r.site} }
func (r *rig) Rested() <-chan struct{}                        { return r.rested }
func (r *rig) Locate(netip.Addr) geo.Place                    { return geo.Place{} }
func (r *rig) Rules() *access.Rules                           { return nil }
func (r *rig) Denies(netip.Addr, string) bool                 { return false }
func (r *rig) DialFailed(route.Choice, netip.AddrPort, error) {}

func (r *rig) TakeDescriptor() error { r.descriptors.Add(1); return nil }
func (r *rig) ReleaseDescriptor()    { r.descriptors.Add(-1) }

func (r *rig) LinkID(string) uint32 { return 1 }

func (r *rig) Dial(_ context.Context, to dialer.Target, _ time.Duration, early upstream.Early) (net.Conn, time.Duration, error) {
	r.dials.Add(1)
	if id := r.refusing.Load(); id != nil && *id == to.ID {
		return nil, 0, net.ErrClosed
	}
	r.dialMu.Lock()
	r.early = early
	r.dialMu.Unlock()
	near, far := net.Pipe()
	if r.serveConn != nil {
		go r.serveConn(far)
		return backendPipe{near}, 0, nil
	}
	in := bufio.NewReader(io.MultiReader(bytes.NewReader(bytes.Clone(early.Bytes)), far))
	go func() {
		defer far.Close()
		for {
			req, err := http.ReadRequest(in)
			if err != nil {
				return
			}
			r.arrived.Add(1)
			req.RemoteAddr = to.ID // tells the backends apart
			r.app(far, req)
		}
	}()
	return backendPipe{near}, 0, nil
}

// backendPipe leads to an app that does not notice a half-close.
type backendPipe struct{ net.Conn }

func (backendPipe) CloseWrite() error { return nil }

// client is the client's end of a connection.
type client struct {
	t    *testing.T
	conn net.Conn
	in   *bufio.Reader
}

// servedPipe is the POP's end of a connection.
type servedPipe struct {
	net.Conn
	onClose func()
}

func (p servedPipe) CloseWrite() error { return p.Close() }
func (p servedPipe) Close() error      { p.onClose(); return p.Conn.Close() }

func (r *rig) connect() client { return r.connectFrom("203.0.113.7") }

func (r *rig) connectFrom(address string) client {
	conn, _ := r.accept(address)
	return client{r.t, conn, bufio.NewReader(conn)}
}

// accept returns the client's end of a new connection, and the POP's.
func (r *rig) accept(address string) (net.Conn, *web.Client) {
	near, far := net.Pipe()
	ctx, closed := context.WithCancel(context.Background())
	c := r.listener.NewClient(netip.MustParseAddrPort(address+":4711"), netip.MustParseAddrPort("192.0.2.2:80"))
	c.Serve(servedPipe{far, closed})
	go func() {
		for ; ctx.Err() == nil; time.Sleep(time.Second) {
			c.Check(time.Now())
		}
	}()
	return near, c
}

func (c client) send(text string) { fmt.Fprint(c.conn, strings.ReplaceAll(text, "\n", "\r\n")) }

// expect reads an answer, which must come up to 2 s later than after. Status 0 stands for a closed connection.
func (c client) expect(status int, after time.Duration) *http.Response {
	c.t.Helper()
	began, got := time.Now(), 0
	res, err := http.ReadResponse(c.in, nil)
	if err == nil {
		if _, err = io.Copy(io.Discard, res.Body); err == nil {
			got = res.StatusCode
		}
	}
	if took := time.Since(began); got != status || took < after || took > after+2*time.Second {
		c.t.Errorf("status %d (%v) after %v, want %d after %v", got, err, took, status, after)
	}
	return res
}

const get = "GET / HTTP/1.1\nHost: h\n\n"

func TestSlowClients(t *testing.T) {
	for _, c := range []struct {
		name, sent string
		status     int
		after      time.Duration
		arrives    bool
	}{
		{"idle", "", 0, 75 * time.Second, false},
		{"half a header", "GET / HTTP/1.1\nHost: h\n", 408, 10 * time.Second, false},
		{"half a short body", "POST / HTTP/1.1\nHost: h\nContent-Length: 9\n\nhalf", 408, 30 * time.Second, false},
		{"half a long body", "POST / HTTP/1.1\nHost: h\nContent-Length: 99999\n\nhalf", 408, 30 * time.Second, true},
		{"silent stream", "POST / HTTP/1.1\nHost: h\nTransfer-Encoding: chunked\n\n1\nx\n", 408, time.Hour, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, mesh.Service{}, "", func(r *rig) {
				client := r.connect()
				client.send(get)
				client.expect(200, 0)
				if c.sent != "" {
					client.send(c.sent)
				}
				client.expect(c.status, c.after)
				client.expect(0, 0)
				if arrived := r.arrived.Load() == 2; arrived != c.arrives {
					r.t.Errorf("the request has reached the app: %v", arrived)
				}
			})
		})
	}
}

func TestRequestLastsWhileBytesMove(t *testing.T) {
	inBubble(t, mesh.Service{IdleTimeout: time.Minute}, "", func(r *rig) {
		r.app = func(conn net.Conn, req *http.Request) {
			_, _ = io.Copy(io.Discard, req.Body)
			fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nContent-Length: 101\r\n\r\n")
			for range 100 {
				time.Sleep(50 * time.Second)
				fmt.Fprint(conn, "x")
			}
		}
		c := r.connect()
		c.send("PUT / HTTP/1.1\nHost: h\nContent-Length: 100\n\n")
		for range 100 {
			time.Sleep(25 * time.Second)
			c.send("x")
		}
		c.expect(0, 100*50*time.Second+time.Minute) // cut, since the last byte never comes
	})
}

func TestClientThatDoesNotReadLosesItsPlace(t *testing.T) {
	inBubble(t, mesh.Service{IdleTimeout: time.Minute}, "", func(r *rig) {
		r.app = func(conn net.Conn, _ *http.Request) {
			fmt.Fprint(conn, "HTTP/1.1 200 OK\r\nContent-Length: 1048576\r\n\r\n", strings.Repeat("x", 1<<20))
		}
		r.connect().send(get)
	})
}

func TestKeepAliveOfBackendConnections(t *testing.T) {
	for keepAlive, dials := range map[time.Duration]int64{0: 2, 4 * time.Second: 1} {
		inBubble(t, mesh.Service{KeepAlive: keepAlive}, "", func(r *rig) {
			c := r.connect()
			for _, pause := range []time.Duration{0, 900 * time.Millisecond, 1100 * time.Millisecond} {
				time.Sleep(pause)
				c.send(get)
				c.expect(200, 0)
			}
			if r.dials.Load() != dials {
				r.t.Errorf("%d connections with a keep-alive of %v, want %d", r.dials.Load(), keepAlive, dials)
			}
		})
	}
}

func TestPortThatStopsListeningShedsItsClients(t *testing.T) {
	inBubble(t, mesh.Service{}, "", func(r *rig) {
		idle, active, slow := r.connect(), r.connect(), r.connect()
		for _, c := range []client{idle, active} {
			c.send(get)
			c.expect(200, 0)
		}
		slow.send("PUT / HTTP/1.1\nHost: h\nContent-Length: 1\n\n")
		close(r.rested)
		time.Sleep(4 * time.Second)
		active.send(get)
		if res := active.expect(200, 0); res == nil || !res.Close {
			r.t.Error("the answer keeps the connection")
		}
		idle.expect(0, time.Second)
		time.Sleep(10 * time.Second)
		slow.send("x")
		slow.expect(200, 0)
	})
}

func TestWhichRequestsGoEarlyToAnotherPOP(t *testing.T) {
	const post = "POST / HTTP/1.1\nHost: h\nContent-Length: 1\n\nx"
	for _, c := range []struct {
		request, through       string
		earlyData, early, safe bool
	}{
		{get, "us-1", false, true, true},
		{get, "", true, false, false},
		{post, "us-1", false, false, false},
		{post, "us-1", true, true, false},
	} {
		inBubble(t, mesh.Service{EarlyData: c.earlyData}, c.through, func(r *rig) {
			client := r.connect()
			client.send(c.request)
			client.expect(200, 0)
			if (len(r.early.Bytes) > 0) != c.early || r.early.Safe != c.safe || r.arrived.Load() != 1 {
				r.t.Errorf("%+v: %d bytes went early, safe %v; %d requests arrived", c, len(r.early.Bytes), r.early.Safe, r.arrived.Load())
			}
		})
	}
}

func TestKeptConnectionThatTheBackendHasSpoiltIsNotUsed(t *testing.T) {
	for name, spoil := range map[string]func(net.Conn){
		"closed":         func(c net.Conn) { c.Close() },
		"surplus answer": func(c net.Conn) { fmt.Fprint(c, "HTTP/1.1 418 Stale\r\nContent-Length: 0\r\n\r\n") },
	} {
		inBubble(t, mesh.Service{}, "", func(r *rig) {
			r.app = func(conn net.Conn, req *http.Request) { answerOK(conn, req); spoil(conn) }
			c := r.connect()
			for range 3 {
				c.send("POST / HTTP/1.1\nHost: h\nContent-Length: 1\n\nx")
				c.expect(200, 0)
				synctest.Wait()
			}
			if n := r.dials.Load(); n != 3 {
				r.t.Errorf("%s: %d connections for 3 requests", name, n)
			}
		})
	}
}

func TestConnectionWithAGrownBufferIsNotKept(t *testing.T) {
	for size, dials := range map[int]int64{20 << 10: 1, 40 << 10: 2} {
		inBubble(t, mesh.Service{}, "", func(r *rig) {
			r.app = func(conn net.Conn, _ *http.Request) {
				fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nPad: %0*d\r\nContent-Length: 0\r\n\r\n", size, 0)
			}
			c := r.connect()
			for range 2 {
				c.send(get)
				c.expect(200, 0)
				synctest.Wait()
			}
			if n := r.dials.Load(); n != dials {
				r.t.Errorf("%d connections with headers of %d bytes, want %d", n, size, dials)
			}
		})
	}
}

func TestBusyConnectionThroughAnotherPOPIsReplacedEachMinute(t *testing.T) {
	for through, dials := range map[string]int64{"": 1, "us-1": 3} {
		inBubble(t, mesh.Service{}, through, func(r *rig) {
			c := r.connect()
			for range 300 {
				c.send(get)
				c.expect(200, 0)
				time.Sleep(500 * time.Millisecond)
			}
			if n := r.dials.Load(); n != dials {
				r.t.Errorf("%d connections through %q in 150 s, want %d", n, through, dials)
			}
		})
	}
}
