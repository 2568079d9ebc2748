package web_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/memtune"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

const (
	visitor, stranger = "203.0.113.7", "198.51.100.9"

	served      = "HTTP/1.1 200 OK\nContent-Length: 0\n\n"
	redirected  = "HTTP/1.1 301 Moved\nLocation: https://example.com/\nContent-Length: 0\n\n"
	serverError = "HTTP/1.1 500 Error\nContent-Length: 0\n\n"
	grpcCall    = "POST /shop.Cart/Add HTTP/1.1\nHost: h\nContent-Type: application/grpc\nContent-Length: 1\n\nx"
	grpcHeader  = "HTTP/1.1 200 OK\nContent-Type: application/grpc\n"
)

// pair is a rig with the near backend a, whose response the test chooses, and the far backend b, which serves all.
// The test stands in for the prober.
type pair struct {
	*rig
	outliers *outlier.Tracker
	response string        // of a; empty: it hangs
	delay    time.Duration // of each response
}

func withPair(t *testing.T, service mesh.Service, test func(*pair)) {
	inBubble(t, service, "", func(r *rig) {
		p := &pair{rig: r, outliers: r.server.Outliers, response: served}
		r.router.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, mesh.Rows{Backends: [][]any{
			{"a", "web", "eu", "192.0.2.1", int64(80), nil, nil, nil, nil, nil},
			{"b", "web", "us", "192.0.2.9", int64(80), nil, nil, nil, nil, nil},
		}}, nil), time.Now())
		r.app = func(conn net.Conn, req *http.Request) {
			_, _ = io.Copy(io.Discard, req.Body)
			if time.Sleep(p.delay); req.RemoteAddr == "b" {
				client{conn: conn}.send("HTTP/1.1 200 OK\nServer: b\nContent-Length: 0\n\n")
			} else if response, closes := strings.CutSuffix(p.response, "EOF"); closes {
				client{conn: conn}.send(response)
				conn.Close()
			} else if response != "" {
				client{conn: conn}.send(response)
			}
		}
		test(p)
	})
}

// result is what a visitor has got.
type result struct {
	status int
	isFar  bool
	took   time.Duration
}

// start sends a request, and returns when that waits or has ended.
func (p *pair) start(from, request string) <-chan result {
	done := make(chan result, 1)
	go func() {
		c, began := p.connectFrom(from), time.Now()
		defer c.conn.Close()
		c.send(request)
		var got result
		if res, err := http.ReadResponse(c.in, nil); err == nil {
			_, _ = io.Copy(io.Discard, res.Body)
			got = result{res.StatusCode, res.Header.Get("Server") == "b", time.Since(began)}
		}
		done <- got
	}()
	synctest.Wait()
	return done
}

func (p *pair) expect(done <-chan result, want result) {
	p.t.Helper()
	if got := <-done; got != want {
		p.t.Errorf("the visitor got %+v, want %+v", got, want)
	}
}

// comparison returns the one that has started, or nil.
func (p *pair) comparison() *outlier.Comparison {
	synctest.Wait()
	select {
	case c := <-p.outliers.Comparisons():
		return c
	default:
		return nil
	}
}

// suspect lets a fail a stranger, and then the first check.
func (p *pair) suspect() *outlier.Comparison {
	p.response = serverError
	p.expect(p.start(stranger, get), result{status: 500})
	c := p.comparison()
	c.Fail(false)
	return c
}

func (p *pair) eject(c *outlier.Comparison) *outlier.Ejection {
	return p.outliers.Eject(c, outlier.Reason{Outcome: outcome.ServerError, Status: 500}, p.outliers.Witness(c.Backend, time.Now(), 0), time.Now())
}

func TestWhichResponsesStartAComparison(t *testing.T) {
	for _, c := range []struct {
		name, request, response string
		compares, isServed      bool
	}{
		{"200", get, served, false, true},
		{"a redirect for /", get, redirected, false, false},
		{"404", get, "HTTP/1.1 404 No\nContent-Length: 0\n\n", false, false},
		{"500", get, serverError, true, false},
		{"501, which scanners provoke", get, "HTTP/1.1 501 No\nContent-Length: 0\n\n", false, false},
		{"Retry-After", get, "HTTP/1.1 503 Later\nRetry-After: 9\nContent-Length: 0\n\n", false, false},
		{"closed", get, "EOF", true, false},
		{"cut", get, "HTTP/1.1 200 OK\nContent-Length: 9\n\nhalfEOF", true, true},
		{"late", get, "", true, false},
		{"perhaps a long poll", "GET /poll HTTP/1.1\nHost: h\n\n", "", false, false},
		{"gRPC OK", grpcCall, grpcHeader + "Transfer-Encoding: chunked\n\n0\nGrpc-Status: 0\n\n", false, true},
		{"gRPC NOT_FOUND", grpcCall, grpcHeader + "Grpc-Status: 5\nContent-Length: 0\n\n", false, false},
		{"gRPC UNAVAILABLE", grpcCall, grpcHeader + "Grpc-Status: 14\nContent-Length: 0\n\n", true, false},
		{"gRPC INTERNAL in the trailer", grpcCall, grpcHeader + "Transfer-Encoding: chunked\n\n0\nGrpc-Status: 13\n\n", true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			withPair(t, mesh.Service{}, func(p *pair) {
				p.response = c.response
				p.start(visitor, c.request)
				time.Sleep(3 * time.Second)
				compares := p.comparison() != nil
				if n, _, _ := p.router.Slots.Get("a").Visits().Counts(); compares != c.compares || (n == 1) != c.isServed {
					p.t.Errorf("a comparison starts: %v; %d visitors count as served", compares, n)
				}
			})
		})
	}
}

func TestWhichCallsAreServerErrors(t *testing.T) {
	for status, want := range map[string]string{"0": "", "2": "", "4": "", "5": "", "13": "INTERNAL", "14": "UNAVAILABLE", "15": "DATA_LOSS"} {
		withPair(t, mesh.Service{}, func(p *pair) {
			p.response = grpcHeader + "Grpc-Status: " + status + "\nContent-Length: 0\n\n"
			p.start(visitor, grpcCall)
			hasFailed := p.server.Outcomes.Counts()["web"][outcome.ServerError] == 1
			if got := p.server.Outcomes.Of("web").CallStatus(); got != want || hasFailed != (want != "") {
				p.t.Errorf("status %s has the name %q, and is a server error: %v", status, got, hasFailed)
			}
		})
	}
}

func TestHeldRequestHasNoSlotAndGoesToTheWitness(t *testing.T) {
	withPair(t, mesh.Service{}, func(p *pair) {
		c := p.suspect()
		order := p.start(visitor, "POST /order HTTP/1.1\nHost: h\nContent-Length: 1\n\nx")
		time.Sleep(1234 * time.Millisecond)
		p.expectPlaces(0)
		p.eject(c)
		p.expect(order, result{200, true, 1234 * time.Millisecond})
		if n := p.arrived.Load(); n != 2 {
			p.t.Errorf("%d requests have arrived, want each of the two once", n)
		}
	})
}

func TestHeldRequestGoesToASuspectThatIsCleared(t *testing.T) {
	withPair(t, mesh.Service{}, func(p *pair) {
		c := p.suspect()
		p.response = served
		page := p.start(visitor, get)
		time.Sleep(time.Second)
		p.outliers.Dismiss(c, 0, time.Now())
		p.expect(page, result{200, false, time.Second})
	})
}

func TestHoldEndsByItselfAndIsNotTheAppsTime(t *testing.T) {
	withPair(t, mesh.Service{AnswerTimeout: time.Second}, func(p *pair) {
		c := p.suspect()
		p.response = served
		p.expect(p.start(visitor, get), result{200, false, 3500 * time.Millisecond})
		p.outliers.Dismiss(c, 0, time.Now())
		time.Sleep(time.Second)

		p.response = ""
		p.start(visitor, get)
		time.Sleep(2 * time.Second)
		if p.comparison() == nil {
			p.t.Error("the hold has become the usual wait, so a hang is missed")
		}
	})
}

func TestRequestWhoseClientLeavesTheHoldIsNotSent(t *testing.T) {
	withPair(t, mesh.Service{}, func(p *pair) {
		p.suspect()
		c := p.connect()
		c.send(get)
		synctest.Wait()
		c.conn.Close()
		time.Sleep(time.Minute)
		if held, arrived := p.outliers.Held("web"), p.arrived.Load(); held != 0 || arrived != 1 {
			p.t.Errorf("%d requests are held, and %d have arrived", held, arrived)
		}
	})
}

func TestMemoryLimitsTheHeldRequests(t *testing.T) {
	withPair(t, mesh.Service{}, func(p *pair) {
		plan := memtune.NoLimit
		plan.Waiting = 1
		p.server.SetMemoryPlan(plan)
		c := p.suspect()
		first := p.start(visitor, get)
		p.expect(p.start(visitor, get), result{status: 500})
		p.eject(c)
		p.expect(first, result{200, true, 0})
	})
}

func TestOutlierThatServesAVisitorReturnsWithinFiveMinutes(t *testing.T) {
	const otherPage = "GET /cart HTTP/1.1\nHost: h\n\n"
	far := result{status: 200, isFar: true}
	withPair(t, mesh.Service{}, func(p *pair) {
		e := p.eject(p.suspect())
		p.expect(p.start(visitor, get), far)
		p.expect(p.start(visitor, otherPage), far)
		time.Sleep(outlier.VisitEvery)
		p.expect(p.start(visitor, otherPage), far)
		p.expect(p.start(visitor, get), result{status: 500}) // and it is not repeated
		p.expect(p.start(visitor, get), far)

		time.Sleep(outlier.VisitEvery)
		p.expect(p.start(stranger, get), result{status: 500}) // it cannot use up the visit of the others
		p.response = served
		p.expect(p.start(visitor, get), result{status: 200})
		p.expect(p.start(visitor, otherPage), result{status: 200})
		if !e.IsDisproved() || !e.HasServedHome() || outlier.VisitEvery+outlier.HomeWait >= 5*time.Minute {
			p.t.Errorf("disproved: %v, after %v", e.IsDisproved(), outlier.VisitEvery)
		}
	})
}

func TestOutlierWithoutAHomePageGetsARequestThatTheAppServes(t *testing.T) {
	withPair(t, mesh.Service{}, func(p *pair) {
		request := func(method, path string) <-chan result {
			return p.start(visitor, fmt.Sprintf("%s %s HTTP/1.1\nHost: h\n\n", method, path))
		}
		p.eject(p.suspect())
		p.response = served
		far := result{status: 200, isFar: true}
		p.expect(request("GET", "/users/1"), far)
		p.expect(request("DELETE", "/users/1"), far)
		time.Sleep(outlier.VisitEvery)
		p.expect(request("GET", "/new"), far)
		p.expect(request("DELETE", "/users/2"), far)
		p.expect(request("GET", "/users/3"), result{status: 200})
	})
}

func TestRedirectIsNoHomePage(t *testing.T) {
	withPair(t, mesh.Service{}, func(p *pair) {
		c := p.suspect()
		p.response = redirected
		p.expect(p.start(visitor, get), result{301, false, 3500 * time.Millisecond})
		e := p.eject(c)
		if e == nil {
			p.t.Fatal("the redirect has voided the comparison")
		}
		time.Sleep(outlier.VisitEvery)
		p.expect(p.start(visitor, get), result{status: 301})
		if !e.IsDisproved() || e.HasServedHome() {
			p.t.Errorf("disproved: %v; by the home page: %v", e.IsDisproved(), e.HasServedHome())
		}
	})
}

func TestOutlierGetsAnotherPageIfNoVisitorAsksForTheHomePage(t *testing.T) {
	const otherPage = "GET /cart HTTP/1.1\nHost: h\n\n"
	withPair(t, mesh.Service{}, func(p *pair) {
		e := p.eject(p.suspect())
		p.response = served
		far := result{status: 200, isFar: true}
		p.expect(p.start(visitor, get), far)
		time.Sleep(outlier.VisitEvery)
		p.expect(p.start(visitor, otherPage), far)
		time.Sleep(outlier.HomeWait)
		p.expect(p.start(visitor, otherPage), result{status: 200})
		if !e.IsDisproved() || e.HasServedHome() {
			p.t.Errorf("disproved: %v; by the home page: %v", e.IsDisproved(), e.HasServedHome())
		}
	})
}

func TestWhichVisitorsNeverTestAnOutlier(t *testing.T) {
	withPair(t, mesh.Service{AffinityCookie: true}, func(p *pair) {
		cookieOfNewVisitor := func(from string) string {
			c := p.connectFrom(from)
			defer c.conn.Close()
			c.send(get)
			res, err := http.ReadResponse(c.in, nil)
			if err != nil || len(res.Cookies()) != 1 {
				p.t.Fatalf("a new visitor gets %v, %v; want one cookie", res, err)
			}
			return res.Cookies()[0].Name + "=" + res.Cookies()[0].Value
		}
		e := p.eject(p.suspect())
		p.response = served
		atFar := cookieOfNewVisitor(visitor)
		time.Sleep(outlier.VisitEvery)
		for _, header := range []string{"Cookie: " + atFar, "Cookie: session=1", "User-Agent: edgeproxy-health"} {
			p.expect(p.start(visitor, "GET / HTTP/1.1\nHost: h\n"+header+"\n\n"), result{status: 200, isFar: true})
		}
		if cookie := cookieOfNewVisitor("203.0.113.8"); cookie == atFar || !e.IsDisproved() {
			p.t.Errorf("a new visitor gets the cookie %s; disproved: %v", cookie, e.IsDisproved())
		}
	})
}

func TestImpatientCallersStartAComparison(t *testing.T) {
	for name, c := range map[string]struct {
		request     string
		usual       time.Duration // of the response before the backend freezes
		deadline    time.Duration
		servesAfter int // callers, again and again
		want        bool
	}{
		"HTTP":                  {getStock, 0, 300 * time.Millisecond, 99, true},
		"a body":                {postStock, 0, 300 * time.Millisecond, 99, true},
		"gRPC":                  {grpcCall, 0, 300 * time.Millisecond, 99, true},
		"after a slow response": {getStock, 20 * time.Second, 3 * time.Second, 99, true},
		"a visitor who types":   {getStock, 0, 300 * time.Millisecond, 4, false},
		"instant cancels":       {getStock, 0, 50 * time.Millisecond, 99, false},
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, mesh.Service{}, func(p *pair) {
				p.serveAfter(c.usual, c.request)
				for i := 1; i <= 10; i++ {
					p.abandonAfter(c.deadline, c.request)
					if time.Sleep(time.Second); i%c.servesAfter == 0 {
						p.serveAfter(0, c.request)
					}
				}
				if got := p.comparison() != nil; got != c.want {
					t.Errorf("a comparison has started: %t", got)
				}
			})
		})
	}
}

// serveAfter lets the backend a serve a request in the given time.
func (p *pair) serveAfter(delay time.Duration, request string) {
	p.response, p.delay = served, delay
	p.expect(p.start(visitor, request), result{200, false, delay})
	synctest.Wait()
}

// abandonAfter lets the backend a hang, and a client leave its request.
func (p *pair) abandonAfter(deadline time.Duration, request string) {
	p.response, p.delay = "", 0
	c := p.connectFrom(visitor)
	c.send(request)
	time.Sleep(deadline)
	c.conn.Close()
	synctest.Wait()
}
