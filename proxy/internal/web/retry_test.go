package web_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/web"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const (
	getStock  = "GET /stock HTTP/1.1\nHost: h\n\n"
	postStock = "POST /stock HTTP/1.1\nHost: h\nContent-Length: 1\n\nx"
)

// reply is how a backend treats a request. With the status 0 it closes the connection.
type reply struct {
	status int
	after  time.Duration
}

var works, fails, hangs, breaks = reply{status: 200}, reply{status: 500}, reply{200, time.Hour}, reply{}

// retryPair is a pair with the option retry, whose site has served getStock.
type retryPair struct {
	*pair
	mu       sync.Mutex
	replies  map[string]reply // by backend
	arrivals string           // the ids of the backends
}

func withRetry(t *testing.T, service mesh.Service, hard int64, test func(*retryPair)) {
	service.Retry = true
	withPair(t, service, func(base *pair) {
		p := &retryPair{pair: base}
		p.server.Configure(web.Settings{Attempts: 3, BackendWait: 5 * time.Second, IdleTimeout: time.Minute, ClientIdle: time.Minute, BodyTimeout: time.Minute})
		p.router.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, mesh.Rows{Backends: [][]any{
			{"a", "web", "eu", "192.0.2.1", int64(80), nil, nil, nil, hard, nil},
			{"b", "web", "us", "192.0.2.9", int64(80), nil, nil, nil, hard, nil},
		}}, nil), time.Now())
		p.app = p.respond
		p.set(works, works)
		p.expect(p.start(visitor, getStock), result{status: 200})
		time.Sleep(time.Minute) // no connection stays pooled
		test(p)
		time.Sleep(time.Hour)
		p.expectSlots(0, 0)
	})
}

func (p *retryPair) respond(conn net.Conn, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	p.mu.Lock()
	p.arrivals += r.RemoteAddr
	reply := p.replies[r.RemoteAddr]
	p.mu.Unlock()
	if time.Sleep(reply.after); reply.status == 0 {
		conn.Close()
		return
	}
	fmt.Fprintf(conn, "HTTP/1.1 %d X\r\nServer: %s\r\nContent-Length: 2\r\n\r\nok", reply.status, r.RemoteAddr)
}

// set gives both backends their replies, and returns the arrivals since its last call.
func (p *retryPair) set(a, b reply) (arrivals string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.replies, p.arrivals, arrivals = map[string]reply{"a": a, "b": b}, "", p.arrivals
	return arrivals
}

func (p *retryPair) expectSlots(a, b int64) {
	p.t.Helper()
	synctest.Wait()
	if atA, atB := p.router.Slots.Get("a").Connections(), p.router.Slots.Get("b").Connections(); atA != a || atB != b {
		p.t.Errorf("%d and %d slots are taken, want %d and %d", atA, atB, a, b)
	}
}

// makeFailing lets b rescue three kinds within two seconds.
func (p *retryPair) makeFailing() {
	p.set(fails, works)
	for _, path := range []string{"/x", "/y", "/z"} {
		p.expect(p.start(visitor, strings.Replace(getStock, "/stock", path, 1)), result{200, true, 0})
		time.Sleep(time.Second)
	}
}

func TestWhichAttemptWins(t *testing.T) {
	const s = time.Second
	with := func(lines string) string { return strings.TrimSuffix(getStock, "\n") + lines + "\n\n" }
	for name, c := range map[string]struct {
		request  string
		a, b     reply
		want     result
		arrivals string
	}{
		"an error":                   {getStock, fails, works, result{200, true, 0}, "ab"},
		"a hang":                     {getStock, hangs, works, result{200, true, s}, "ab"},
		"a break":                    {getStock, breaks, works, result{200, true, 0}, "ab"},
		"a 404":                      {getStock, reply{status: 404}, works, result{404, false, 0}, "a"},
		"two errors":                 {getStock, reply{status: 503}, fails, result{503, false, 0}, "ab"},
		"the repeat breaks":          {getStock, fails, breaks, result{500, false, 0}, "ab"},
		"the repeat hangs":           {getStock, fails, hangs, result{500, false, 5 * s}, "ab"},
		"the repeat redirects":       {getStock, fails, reply{status: 302}, result{500, false, 0}, "ab"},
		"the first is quicker":       {getStock, reply{200, 2 * s}, reply{200, 2 * s}, result{200, false, 2 * s}, "ab"},
		"a late error":               {getStock, reply{500, 2 * s}, reply{200, 2 * s}, result{200, true, 3 * s}, "ab"},
		"a late break":               {getStock, reply{0, 2 * s}, reply{302, 9 * s}, result{302, true, 10 * s}, "ab"},
		"a break after a bad repeat": {getStock, reply{0, 2 * s}, fails, result{502, false, 2 * s}, "ab"},
		"a new kind is slow":         {get, reply{200, 9 * s}, works, result{200, false, 9 * s}, "a"},
		"a POST":                     {postStock, reply{500, 3 * s}, works, result{500, false, 3 * s}, "a"},
		"a GET with a body":          {with("Content-Length: 1") + "x", fails, works, result{500, false, 0}, "a"},
		"a WebSocket":                {with("Connection: upgrade\nUpgrade: websocket"), fails, works, result{500, false, 0}, "a"},
		"an MCP session":             {with("Mcp-Session-Id: 1"), fails, works, result{500, false, 0}, "a"},
	} {
		for _, hard := range []int64{0, 2} {
			t.Run(fmt.Sprint(name, ", limit ", hard), func(t *testing.T) {
				withRetry(t, mesh.Service{}, hard, func(p *retryPair) {
					p.set(c.a, c.b)
					p.expect(p.start(visitor, c.request), c.want)
					if got := p.set(works, works); got != c.arrivals {
						t.Errorf("it has arrived at %q, want %q", got, c.arrivals)
					}
				})
			})
		}
	}
}

// startAmongQuickReads starts a read that is slow at a, while that backend serves others of its kind at once.
// Both backends must work when it is called.
func (p *retryPair) startAmongQuickReads(slow reply) <-chan result {
	for range 60 { // the kind's usual time becomes short again
		p.expect(p.start(visitor, getStock), result{status: 200})
	}
	time.Sleep(time.Minute)
	p.set(slow, works)
	read := p.start(visitor, getStock)
	time.Sleep(time.Millisecond)
	p.set(works, works)
	p.expect(p.start(visitor, getStock), result{status: 200})
	return read
}

func TestHeavyReadsAreRepeatedOnce(t *testing.T) {
	heavy := reply{200, 6 * time.Second}
	withRetry(t, mesh.Service{}, 0, func(p *retryPair) {
		p.set(heavy, heavy)
		dashboard := []<-chan result{p.start(visitor, getStock), p.start(visitor, getStock), p.start(visitor, getStock)}
		time.Sleep(5 * time.Second)
		if got := p.set(works, works); got != "aaab" {
			t.Errorf("a dashboard has arrived at %q", got)
		}
		for _, report := range dashboard {
			p.expect(report, result{200, false, heavy.after})
		}
		p.expect(p.startAmongQuickReads(heavy), result{200, false, heavy.after})
	})
}

func TestRepeatThatFailsAtOnceMakesNoReadHeavy(t *testing.T) {
	slow := reply{200, 6 * time.Second}
	withRetry(t, mesh.Service{}, 0, func(p *retryPair) {
		p.set(slow, fails)
		p.expect(p.start(visitor, getStock), result{200, false, slow.after})
		p.set(works, works)
		p.expect(p.startAmongQuickReads(slow), result{200, true, time.Second})
	})
}

func TestTwoResponsesAtOnceGiveOneWinner(t *testing.T) {
	for range 20 {
		withRetry(t, mesh.Service{}, 2, func(p *retryPair) {
			p.set(reply{200, 2 * time.Second}, reply{200, time.Second})
			if got := <-p.start(visitor, getStock); got.status != 200 {
				t.Errorf("the visitor got %+v", got)
			}
		})
	}
}

func TestWritesAvoidABackendUntilItServesTheRescuedKind(t *testing.T) {
	for _, fault := range []reply{fails, breaks} {
		withRetry(t, mesh.Service{}, 0, func(p *retryPair) {
			p.set(fault, works)
			p.expect(p.start(stranger, getStock), result{200, true, 0})
			p.expect(p.start(visitor, postStock), result{200, true, 0})
			p.set(works, works)
			p.expect(p.start(visitor, getStock), result{200, false, 0}) // its binding has stayed
			p.expect(p.start(visitor, postStock), result{200, false, 0})
		})
	}
}

func TestFailingWritesMove(t *testing.T) {
	webSocket := "GET /chat HTTP/1.1\nHost: h\nConnection: upgrade\nUpgrade: websocket\n\n"
	for request, fault := range map[string]reply{postStock: breaks, grpcCall: fails, webSocket: fails} {
		withRetry(t, mesh.Service{}, 0, func(p *retryPair) {
			p.set(fault, works)
			for range 4 {
				<-p.start(visitor, request)
				time.Sleep(time.Second)
			}
			if got := p.set(works, works); got != "aabb" {
				t.Errorf("%q has arrived at %q", request, got)
			}
		})
	}
}

func TestAStickySessionIsNeitherRepeatedNorMoved(t *testing.T) {
	withRetry(t, mesh.Service{AffinityCookie: true}, 0, func(p *retryPair) {
		p.makeFailing()
		for _, request := range []string{getStock, postStock} {
			p.expect(p.start(visitor, strings.Replace(request, "Host", "Cookie: id=1\nHost", 1)), result{status: 500})
		}
	})
}

func TestTheLoserKeepsItsSlotWhileItWorks(t *testing.T) {
	withRetry(t, mesh.Service{}, 2, func(p *retryPair) {
		p.set(reply{200, 10 * time.Second}, works)
		p.expect(p.start(visitor, getStock), result{200, true, time.Second})
		p.expectSlots(1, 0)
		time.Sleep(9 * time.Second)
		p.expectSlots(0, 0)
	})
}

func TestALateRequestTakesTheLastSlotOnlyFromAFailingBackend(t *testing.T) {
	for isFailing, want := range map[bool]result{false: {200, false, 9 * time.Second}, true: {200, true, time.Second}} {
		withRetry(t, mesh.Service{}, 1, func(p *retryPair) {
			if isFailing {
				p.makeFailing()
			}
			p.set(reply{200, 9 * time.Second}, works)
			p.expect(p.start(visitor, getStock), want)
		})
	}
}

func TestAWriteQueuesOnlyToAvoidAFailingBackend(t *testing.T) {
	withRetry(t, mesh.Service{}, 1, func(p *retryPair) {
		besideWrite := func(work time.Duration, want result) {
			t.Helper()
			p.set(works, reply{200, work})
			first := p.start(stranger, postStock)
			p.expect(p.start(visitor, postStock), want)
			p.expect(first, result{200, true, work})
		}
		p.set(fails, works)
		<-p.start(visitor, getStock)
		besideWrite(time.Second, result{200, false, 0})
		p.makeFailing()
		besideWrite(time.Second, result{200, true, 2 * time.Second})
		besideWrite(9*time.Second, result{200, false, 5 * time.Second}) // better than a refusal
	})
}

func TestTwoErrorsDoNotWaitForEachOthersSlot(t *testing.T) {
	withRetry(t, mesh.Service{}, 1, func(p *retryPair) {
		const work = 100 * time.Millisecond
		p.set(reply{500, work}, reply{500, work})
		for _, done := range []<-chan result{p.start(visitor, getStock), p.start(stranger, getStock)} {
			if got := <-done; got.status != 500 || got.took > 3*work {
				t.Errorf("the visitor got %+v", got)
			}
		}
	})
}

func TestATimeoutEndsBothAttempts(t *testing.T) {
	for _, first := range []reply{hangs, fails} {
		withRetry(t, mesh.Service{AnswerTimeout: 2 * time.Second}, 2, func(p *retryPair) {
			p.set(first, hangs)
			if got := <-p.start(visitor, getStock); got.status != 504 {
				t.Errorf("the visitor got %+v", got)
			}
			p.expectSlots(0, 0)
		})
	}
}

func TestAnOldFailedConnectPreventsNoRescue(t *testing.T) {
	withRetry(t, mesh.Service{}, 0, func(p *retryPair) {
		far, _ := p.router.Snapshot().Backend("b")
		p.router.Failed(route.Choice{Backend: far, Slot: p.router.Slots.Get("b")}, time.Now())
		p.set(fails, works)
		p.expect(p.start(visitor, getStock), result{status: 500})
		time.Sleep(time.Minute)
		p.expect(p.start(visitor, getStock), result{200, true, 0})
	})
}

func TestAnUnsentRepeatLeavesTheResend(t *testing.T) {
	withRetry(t, mesh.Service{}, 0, func(p *retryPair) {
		p.set(reply{0, 3 * time.Second}, works)
		p.refusing.Store(new("b"))
		done := p.start(visitor, getStock)
		time.Sleep(2 * time.Second)
		p.refusing.Store(nil)
		p.expect(done, result{200, true, 3 * time.Second})
	})
}

func TestAResendPrefersNoAvoidedBackend(t *testing.T) {
	withRetry(t, mesh.Service{KeepAlive: 30 * time.Second}, 0, func(p *retryPair) {
		p.set(fails, works)
		for range 2 {
			<-p.start(visitor, getStock)
			time.Sleep(time.Second)
		}
		p.set(fails, breaks) // on its pooled connection
		done := p.start(visitor, getStock)
		p.set(fails, works)
		if got := <-done; got.status != 200 {
			t.Errorf("the visitor got %+v", got)
		}
	})
}

func TestAFreedSlotPassesManyMovedWrites(t *testing.T) {
	withRetry(t, mesh.Service{}, 1, func(p *retryPair) {
		const work = 10 * time.Millisecond // shorter than the pause between the polls of a queue
		p.makeFailing()
		p.set(reply{200, work}, reply{200, time.Second})
		for range 30 {
			p.start(stranger, postStock)
		}
		p.start(visitor, getStock)
		p.expect(p.start(visitor, getStock), result{200, false, 2 * work})
	})
}

func TestNoRequestLeavesItsApp(t *testing.T) {
	withRetry(t, mesh.Service{}, 0, func(p *retryPair) {
		snap := mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, mesh.Rows{Backends: [][]any{
			{"a", "web", "eu", "192.0.2.1", int64(80), nil, nil, nil, nil, nil},
			{"b", "sorry", "eu", "192.0.2.9", int64(80), nil, nil, nil, nil, nil},
		}}, nil)
		snap.Services = []mesh.Service{{App: "web", HTTP: mesh.HTTP1, Fallback: "sorry"}}
		p.router.Update(snap, time.Now())
		p.set(fails, works)
		for _, request := range []string{getStock, postStock, postStock, postStock} {
			p.expect(p.start(visitor, request), result{status: 500})
			time.Sleep(time.Second)
		}
	})
}

// leaveTwice sends a request from two clients in turn, which leave after this time.
func (p *retryPair) leaveTwice(request string, patience time.Duration) {
	for range 2 {
		c := p.connectFrom(visitor)
		c.send(request)
		time.Sleep(patience)
		c.conn.Close()
		synctest.Wait()
	}
}

func TestImpatientClientsLeaveABackendThatHangs(t *testing.T) {
	newKind := strings.Replace(getStock, "/stock", "/new", 1)
	for request, patience := range map[string]time.Duration{grpcCall: 600 * time.Millisecond, newKind: 2 * time.Second} {
		withRetry(t, mesh.Service{}, 0, func(p *retryPair) {
			p.set(hangs, works)
			p.leaveTwice(request, patience)
			p.expect(p.start(visitor, request), result{200, true, 0})
		})
	}
}

func TestCancelledJobsMoveNoOthers(t *testing.T) {
	withRetry(t, mesh.Service{LongJobs: true}, 0, func(p *retryPair) {
		p.set(hangs, works)
		p.leaveTwice(postStock, 10*time.Second)
		p.set(works, works)
		p.expect(p.start(visitor, postStock), result{status: 200})
	})
}
