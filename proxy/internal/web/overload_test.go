package web_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

const (
	workers  = 4
	workTime = 500 * time.Millisecond
	capacity = float64(workers * time.Second / workTime) // requests per second
)

// limit gives the backend a hard limit, and lets requests wait as by default.
func (r *rig) limit(hard int64) {
	snap, settings := *r.router.Snapshot(), *r.server.Settings()
	meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].HardLimit, settings.BackendWait = hard, 5*time.Second })
	r.router.Update(&snap, time.Now())
	r.server.Configure(settings)
}

// startWorkers makes the app one that never notices a cancel. The test fails if it gets more requests than it has workers.
func (r *rig) startWorkers() {
	r.limit(workers)
	var busy atomic.Int64
	r.app = func(conn net.Conn, req *http.Request) {
		if n := busy.Add(1); n > workers {
			r.t.Errorf("the app has %d requests", n)
		}
		time.Sleep(workTime)
		busy.Add(-1)
		answerOK(conn, req)
	}
}

// isServedWithin reports whether a client with this patience gets its page.
func (r *rig) isServedWithin(patience time.Duration) bool {
	return r.getsWholeResponse(http.MethodGet, patience)
}

func (r *rig) getsWholeResponse(method string, patience time.Duration) bool {
	c := r.connect()
	defer c.conn.Close()
	_ = c.conn.SetDeadline(time.Now().Add(patience))
	c.send(method + " / HTTP/1.1\nHost: h\n\n")
	res, err := http.ReadResponse(c.in, nil)
	if err == nil {
		_, err = io.Copy(io.Discard, res.Body)
	}
	return err == nil && res.StatusCode == http.StatusOK
}

// arrive starts clients at random times, for the given length. load is their rate as a share of the capacity.
func arrive(load float64, length time.Duration, client func()) {
	random := rand.New(rand.NewPCG(1, 2))
	for end := time.Now().Add(length); time.Now().Before(end); {
		go client()
		time.Sleep(time.Duration(random.ExpFloat64() / load / capacity * float64(time.Second)))
	}
}

func TestOverloadedAppWorksForClientsThatWait(t *testing.T) {
	needs.Slow(t)
	const rush = 40 * time.Second
	for _, c := range []struct {
		load     float64
		patience time.Duration
		retries  int
		service  mesh.Service
	}{
		{load: 1.3, patience: 3 * time.Second},
		{load: 1.3, patience: 1500 * time.Millisecond, retries: 2},
		{load: 2, patience: 3 * time.Second},
		{load: 2, patience: 3 * time.Second, retries: 2},
		{load: 2, patience: 3 * time.Second, service: mesh.Service{Buffer: true, Cache: true}},
		{load: 2, patience: 5 * time.Second, service: mesh.Service{AffinityCookie: true}},
		{load: 2, patience: 10 * time.Second},
		{load: 5, patience: time.Second},
	} {
		inBubble(t, c.service, "", func(r *rig) {
			name := fmt.Sprintf("load %v, patience %v, %d retries, cache %v", c.load, c.patience, c.retries, c.service.Cache)
			r.startWorkers()
			var served atomic.Int64
			arrive(c.load, rush, func() {
				for range 1 + c.retries {
					if r.isServedWithin(c.patience) {
						served.Add(1)
						return
					}
				}
			})
			useful := float64(served.Load()) / capacity / rush.Seconds()
			if t.Logf("%s: %.0f %% of the capacity has reached a client", name, 100*useful); useful < 0.85 {
				t.Errorf("%s: want 85 %%", name)
			}
			arrive(0.3, 10*time.Second, func() { r.isServedWithin(c.patience) })
			arrive(0.3, 5*time.Second, func() {
				if !r.isServedWithin(c.patience) {
					t.Errorf("%s: a client fails 10 s after the rush", name)
				}
			})
		})
	}
}

func TestOverloadOfAnAppThatStreamsItsWork(t *testing.T) {
	inBubble(t, mesh.Service{FreeStreams: true}, "", func(r *rig) {
		r.limit(workers)
		r.app = func(conn net.Conn, _ *http.Request) {
			client{conn: conn}.send("HTTP/1.1 200 OK\nContent-Type: text/event-stream\nTransfer-Encoding: chunked\n\n")
			time.Sleep(workTime)
			client{conn: conn}.sendChunk(0)
		}
		var served atomic.Int64
		arrive(2, time.Minute, func() {
			if r.getsWholeResponse(http.MethodPost, 3*time.Second) {
				served.Add(1)
			}
		})
		if useful := float64(served.Load()) / capacity / 60; useful < 0.85 {
			t.Errorf("%.0f %% of the capacity has reached a client, want 85", 100*useful)
		}
	})
}

func TestPatientVisitorsKeepTheirOrder(t *testing.T) {
	inBubble(t, mesh.Service{}, "", func(r *rig) {
		r.startWorkers()
		const rounds = 6 // of work, until each visitor has had its turn
		var visitors sync.WaitGroup
		for range rounds * workers {
			visitors.Go(func() {
				for range 10 {
					if !r.isServedWithin((rounds + 1) * workTime) {
						t.Error("a visitor has lost its turn")
					}
				}
			})
			time.Sleep(time.Millisecond)
		}
		arrive(0.5, 20*time.Second, func() { r.isServedWithin(time.Second) }) // they leave while they wait
		visitors.Wait()
	})
}

func TestCancelledRequestKeepsItsSlotForALimitedTime(t *testing.T) {
	for _, c := range []struct {
		request     string
		hard, slots int64
	}{
		{"GET / HTTP/1.1\nHost: h\n\n", 1, 1},
		{"POST / HTTP/1.1\nHost: h\nContent-Length: 1\n\nx", 1, 1},
		{"GET / HTTP/1.1\nHost: h\n\n", 0, 0},
		{chunkedPost + "\n1\nx\n", 1, 0}, // the backend lacks the end of the body
	} {
		inBubble(t, mesh.Service{}, "", func(r *rig) {
			r.limit(c.hard)
			r.app = func(conn net.Conn, _ *http.Request) { _, _ = io.Copy(io.Discard, conn) }
			visitor := r.connect()
			visitor.send(c.request)
			r.expectPlaces(1)
			visitor.conn.Close()
			time.Sleep(29 * time.Second)
			r.expectPlaces(c.slots)
			time.Sleep(2 * time.Second)
			r.expectPlaces(0)
		})
	}
}

func TestOnlyStreamsOfAGetAreFree(t *testing.T) {
	const (
		upgrade = "Connection: Upgrade\nUpgrade: websocket\n\n"
		events  = "HTTP/1.1 200 OK\nContent-Type: text/event-stream\n\n"
	)
	for _, c := range []struct {
		request, response string
		free              int64
	}{
		{"GET / HTTP/1.1\nHost: h\n" + upgrade, "HTTP/1.1 101 OK\n" + upgrade, 1},
		{"GET / HTTP/1.1\nHost: h\n\n", events, 1},
		{"POST / HTTP/1.1\nHost: h\n\n", events, 0},
		{"GET / HTTP/1.1\nHost: h\n\n", "HTTP/1.1 200 OK\nContent-Type: text/csv\n\n", 0},
	} {
		inBubble(t, mesh.Service{FreeStreams: true, Cache: true}, "", func(r *rig) {
			r.limit(1)
			r.app = func(conn net.Conn, _ *http.Request) {
				client{conn: conn}.send(c.response)
				time.Sleep(time.Minute)
				conn.Close()
			}
			visitor := r.connect()
			go io.Copy(io.Discard, visitor.conn)
			visitor.send(c.request)
			r.expectPlaces(1 - c.free)
			during, _ := r.router.Streams("a")
			time.Sleep(2 * time.Minute)
			if after, _ := r.router.Streams("a"); during.Free != c.free || !after.IsZero() {
				t.Errorf("%q: the streams are %+v, and %+v after the end", c.request, during, after)
			}
		})
	}
}
