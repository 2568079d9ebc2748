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

	"github.com/edgeproxy/edgeproxy/api"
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
	repeat(6, time.Second, func() { s.runRoom(ctx) })
	repeat(7, 500*time.Millisecond, func() { s.visit(orders, http.MethodPost, rand.N(2*time.Second)) })
	repeat(9, 300*time.Millisecond, func() { s.visit(shop, http.MethodPost, rand.N(3*time.Second)) })
	repeat(6, 300*time.Millisecond, func() { s.visit(shop, http.MethodGet, rand.N(2*time.Second)) })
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
	url := fmt.Sprintf("http://%s:%d/?pop=%s&id=%s&%s", p.host, a.port, p.name, cryptorand.Text(), query)
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return nil, err
	}
	res, err := harness.HTTPClient.Do(req)
	if err == nil && res.StatusCode != http.StatusOK {
		res.Body.Close()
		return nil, fmt.Errorf("%s at %s: %s", a.name, p.name, res.Status)
	}
	return res, err
}

// visit sends a request to any POP. It may fail, because that POP may be down, or the queue too long.
func (s *soak) visit(a *app, method string, work time.Duration) {
	res, err := s.send(s.t.Context(), s.anyPOP(), a, method, fmt.Sprintf("work=%dms", work.Milliseconds()))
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
		burst.Go(func() { s.visit(jobs, http.MethodPost, work) })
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

// probe notes when a POP stalls, and which POPs it lists as failed. It also notices a stall of this process, which
// carries the packets between the POPs. A POP that does not run refuses at once, which is no stall.
func (s *soak) probe(ctx context.Context, p *pop) {
	for last := time.Now(); pause(ctx, 200*time.Millisecond); last = time.Now() {
		members, _ := harness.GetJSON[[]api.Member](p.POP, "members") // none after an error
		if gap := time.Since(last); gap > stallTime {
			s.journal.addPeriod(stall, p.name, last)
			s.journal.addPeriod(lenderChange, p.region, last)
			s.logf("  %s has stalled for %.1f s", p.name, gap.Seconds())
		}
		for _, m := range members {
			if m.Status == "failed" {
				s.journal.addPeriod(listedFailed, m.Name, last)
			}
		}
	}
}
