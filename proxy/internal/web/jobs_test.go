package web_test

import (
	"io"
	"net"
	"net/http"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/web"
)

const job = "POST /render HTTP/1.1\nHost: h\nContent-Length: 1\n\nx"

func neverRespond(conn net.Conn, _ *http.Request) { _, _ = io.Copy(io.Discard, conn) }

func (r *rig) expectLostJob(want bool) {
	r.t.Helper()
	visits := r.router.Slots.Get("a").Visits()
	if _, _, failed := visits.Counts(); visits.HasLostJob() != want || want && failed == 0 {
		r.t.Errorf("a job is lost: %v, with %d failures", visits.HasLostJob(), failed)
	}
}

func TestSlotOfARequestThatIsGivenUp(t *testing.T) {
	jobs := mesh.Service{LongJobs: true, AnswerTimeout: 4 * time.Minute}
	for name, c := range map[string]struct {
		service mesh.Service
		request string
		leaves  bool
		held    time.Duration
	}{
		"job without a client":  {jobs, job, true, 4 * time.Minute},
		"job with idle timeout": {mesh.Service{LongJobs: true}, job, true, time.Hour},
		"job after a 504":       {jobs, job, false, 4*time.Minute + 30*time.Second},
		"GET without a client":  {jobs, get, true, 30 * time.Second},
		"GET after a 504":       {jobs, get, false, 4 * time.Minute},
		"POST after a 504":      {mesh.Service{AnswerTimeout: 4 * time.Minute}, job, false, 4 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, c.service, "", func(r *rig) {
				r.limit(1)
				r.app = neverRespond
				visitor := r.connect()
				visitor.send(c.request)
				if r.expectPlaces(1); c.leaves {
					visitor.conn.Close()
				} else {
					go visitor.expect(http.StatusGatewayTimeout, c.service.AnswerTimeout)
				}
				time.Sleep(c.held - time.Second)
				r.expectPlaces(1)
				isJob := c.service.LongJobs && c.request == job
				r.expectLostJob(isJob && !c.leaves)
				time.Sleep(4 * time.Second)
				r.expectPlaces(0)
				r.expectLostJob(isJob)
			})
		})
	}
}

func TestWaitOfAJobIsNoFailure(t *testing.T) {
	for _, longJobs := range []bool{false, true} {
		inBubble(t, mesh.Service{LongJobs: longJobs}, "", func(r *rig) {
			r.app = func(conn net.Conn, req *http.Request) {
				time.Sleep(time.Duration(r.arrived.Load()-1) * time.Minute)
				answerOK(conn, req)
			}
			visitor := r.connect()
			for _, takes := range []time.Duration{0, time.Minute} {
				visitor.send(job)
				visitor.expect(http.StatusOK, takes)
			}
			if _, _, failed := r.router.Slots.Get("a").Visits().Counts(); (failed == 0) != longJobs {
				t.Errorf("long jobs %v: %d failures", longJobs, failed)
			}
		})
	}
}

func TestOnlyTheQueueTimeoutEndsAWait(t *testing.T) {
	for option, want := range map[time.Duration]time.Duration{0: 5 * time.Second, time.Second: time.Second, time.Minute: time.Minute} {
		inBubble(t, mesh.Service{QueueTimeout: option, IdleTimeout: 20 * time.Second}, "", func(r *rig) {
			r.limit(1)
			r.router.Slots.Inherit("a", 1)
			defer r.router.Slots.Inherit("a", -1)
			visitor := r.connect()
			visitor.send(job)
			visitor.expect(http.StatusServiceUnavailable, want)
		})
	}
}

func TestEachDrainGivesTheEventsOfAJobTheirTime(t *testing.T) {
	for _, c := range []struct {
		longJobs bool
		request  string
		endsAt   int // in seconds; the backend is enabled for a moment at 30
	}{{true, job, 31 + 45}, {true, get, 1}, {false, job, 1}} {
		inBubble(t, mesh.Service{LongJobs: c.longJobs}, "", func(r *rig) {
			r.app = func(conn net.Conn, req *http.Request) {
				client{conn: conn}.send("HTTP/1.1 200 OK\nContent-Type: text/event-stream\n\n")
				neverRespond(conn, req)
			}
			near, far := net.Pipe()
			defer near.Close()
			served := r.listener.NewClient(netip.MustParseAddrPort("203.0.113.7:4711"), netip.MustParseAddrPort("192.0.2.2:80"))
			served.Serve(servedPipe{far, func() {}})
			go io.Copy(io.Discard, near)
			client{conn: near}.send(c.request)
			for second := 1; second <= c.endsAt; second++ {
				time.Sleep(time.Second)
				if ended := served.EndStreams(func(web.Route) bool { return second != 30 }); (ended != nil) != (second == c.endsAt) {
					t.Errorf("%+v: %d streams end after %d s", c, len(ended), second)
				}
			}
		})
	}
}

func TestMCPSessionWaitsForItsBackend(t *testing.T) {
	withBrowser(t, func(b browser) {
		b.limit(1)
		b.router.Slots.Inherit("a", 1)
		time.AfterFunc(time.Second, func() { b.router.Slots.Inherit("a", -1) })
		c := b.connect()
		c.send("POST /mcp HTTP/1.1\nHost: h\nMcp-Session-Id: 7\n\n")
		if got := c.expect(http.StatusOK, time.Second).Header.Get("Server"); got != "a" {
			b.t.Errorf("the call has reached %s", got)
		}
	})
}
