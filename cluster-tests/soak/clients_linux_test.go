//go:build slow

package soak

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// withTraffic calls play while the clients, the operator and the probes run. It returns when all of them have ended.
func (s *soak) withTraffic(play func()) {
	ctx, stop := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	repeat := func(clients int, longestPause time.Duration, step func()) {
		for range clients {
			running.Go(func() {
				for pause(ctx, rand.N(longestPause)) {
					step()
				}
			})
		}
	}
	repeat(6, time.Second, func() { s.runRoom(ctx, time.Minute+rand.N(time.Minute), 3) })
	repeat(15, time.Second, func() { s.runRoom(ctx, inviteTime+time.Second, 1) }) // some open in each handover
	repeat(7, 500*time.Millisecond, func() { s.visit(s.anyPOP(), orders, http.MethodPost, rand.N(2*time.Second)) })
	repeat(9, 300*time.Millisecond, func() { s.visit(s.anyPOP(), shop, http.MethodPost, rand.N(3*time.Second)) })
	repeat(6, 300*time.Millisecond, func() { s.visit(s.anyPOP(), shop, http.MethodGet, rand.N(2*time.Second)) })
	repeat(12, 300*time.Millisecond, func() { s.visit(s.anyPOP(), builds, http.MethodPost, rand.N(time.Second)) })
	repeat(13, time.Second, func() { s.visit(s.anyPOP(), db, http.MethodPost, 5*time.Second+rand.N(15*time.Second)) })
	repeat(1, 5*time.Second, func() { s.visit(s.anyPOP(), model, http.MethodPost, rand.N(3*time.Second)) })
	repeat(1, 5*time.Second, s.sendJobs) // some come just as a backend falls asleep
	repeat(1, 2*time.Second, func() { s.writeRow(ctx) })
	repeat(1, 2*time.Second, s.lookForLease)
	for _, p := range s.pops {
		running.Go(func() { s.probe(ctx, p) })
	}
	play()
}

// send sends a request on a new connection, so the client never repeats it. It returns an error unless the status is 200.
func (s *soak) send(ctx context.Context, p *pop, a *app, method, query string) (*http.Response, error) {
	var body io.Reader
	if method == http.MethodPost && rand.IntN(2) == 0 { // one without a body is easier to repeat
		body = strings.NewReader("order")
	}
	sent := time.Now()
	url := fmt.Sprintf("http://%s:%d/?pop=%s&id=%s&sent=%s&%s", p.host, a.port, p.name, cryptorand.Text(), clock(sent), query)
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return nil, err
	}
	res, err := harness.HTTPClient.Do(req)
	s.journal.count(lostClients.total)
	if err != nil && ctx.Err() == nil {
		failed := time.Now()
		s.journal.add(finding{lostClients, p.name, failed, err.Error(), func(h history) string { return h.allowLostClient(p.name, sent, failed) }})
	}
	if err == nil && res.StatusCode != http.StatusOK {
		res.Body.Close()
		return nil, fmt.Errorf("%s at %s: %s", a.name, p.name, res.Status)
	}
	return res, err
}

// serverOf sends a short request, and returns the ID of the backend that has served it.
func (s *soak) serverOf(p *pop, a *app) (string, error) {
	res, err := s.send(s.t.Context(), p, a, http.MethodGet, "work=0s")
	if err != nil {
		return "", err
	}
	return res.Header.Get("Server"), res.Body.Close()
}

// visit sends a request. It may fail, because the POP may be down, or the queue too long.
func (s *soak) visit(p *pop, a *app, method string, work time.Duration) {
	res, err := s.send(s.t.Context(), p, a, method, fmt.Sprintf("work=%dms", work.Milliseconds()))
	if err != nil {
		s.journal.count("requests for " + a.name + " that failed")
		return
	}
	res.Body.Close()
	s.journal.count("requests for " + a.name + " that were served")
}

// sendJobs sends some jobs, and waits for their end. Most take longer than --sleep-after, and some outlast the
// detection of a failed POP.
func (s *soak) sendJobs() {
	var burst sync.WaitGroup
	for range 1 + rand.IntN(5) {
		work := rand.N(3 * time.Second)
		if rand.IntN(15) == 0 {
			work = 15 * time.Second
		}
		burst.Go(func() { s.visit(s.anyPOP(), jobs, http.MethodPost, work) })
	}
	burst.Wait()
}

// lookForLease counts it if a POP says that a new client would have to wait for a lease.
func (s *soak) lookForLease() {
	e, err := harness.GetJSON[route.Explanation](s.anyPOP().POP, "explain?client=192.0.2.7&app="+orders.name)
	if err == nil && e.Lender != "" {
		s.journal.count("waits for a lease")
	}
}

// probe notes when a POP stalls for so long that the others give it up as a lender. It also notices a stall of this
// process, which carries the packets between the POPs. A POP that does not run refuses at once, which is no stall.
func (s *soak) probe(ctx context.Context, p *pop) {
	const stallTime = 1500 * time.Millisecond
	for last := time.Now(); pause(ctx, 200*time.Millisecond); last = time.Now() {
		_, _ = p.Request(http.MethodGet, "/health", "") // only the time matters
		if time.Since(last) > stallTime {
			s.journal.count("stalls of POPs")
			s.journal.addPeriod(period{condition: stalled, subject: p.name, from: last, to: time.Now()})
		}
	}
}
