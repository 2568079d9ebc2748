package queue_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testaids/virtualtime"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/queue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// pool describes a mesh in front of sleeping workers, and its visitors.
type pool struct {
	pops, backends, workers int  // workers of each backend
	isLimited               bool // the hard limit equals the workers
	olderPOPs               int  // so many POPs report as 0.9 does
	lastHasNoQueue          bool // the last POP has backend_wait_secs: 0

	requests int           // for each seed
	work     time.Duration // of the shortest request; the longest takes ten times as long
	busy     float64       // share of the workers' time that the requests need
	atFirst  float64       // share of the requests that come to the first POP; chance spreads the others over all

	delay  time.Duration // of a report, beyond 0.5 ms
	jitter time.Duration // mean of a further delay, which the receiver cannot see
	stall  time.Duration // a POP's reporter stands still for this time, once in 50 rounds
}

// poolResult is the sum of several runs.
type poolResult struct {
	waits                       []time.Duration // sorted
	refused, overLimit, reports int
	popTime                     time.Duration // for which all POPs together have run
}

func (r poolResult) mean() (mean time.Duration) {
	for _, wait := range r.waits {
		mean += wait
	}
	return mean / time.Duration(len(r.waits))
}

func (r poolResult) p99() time.Duration { return r.waits[len(r.waits)*99/100] }

// reportRate returns the reports of one POP in a second.
func (r poolResult) reportRate() float64 { return float64(r.reports) / r.popTime.Seconds() }

func (r poolResult) String() string {
	return fmt.Sprintf("mean %d ms, p99 %d ms; of %d requests, %d refused and %d over the limit; %.0f reports a second",
		r.mean().Milliseconds(), r.p99().Milliseconds(), len(r.waits), r.refused, r.overLimit, r.reportRate())
}

// measure plays one trace for each seed. A trace does not depend on the number of POPs.
func (p pool) measure(t *testing.T, seeds uint64) (result poolResult) {
	for seed := range seeds {
		virtualtime.Test(t, func(t *testing.T) {
			m := p.start(t, &result)
			began := time.Now()
			m.play(t.Context(), seed)
			result.popTime += time.Since(began) * time.Duration(p.pops)
		})
	}
	slices.Sort(result.waits)
	return result
}

// poolMesh is a running pool, with the real routers and queues.
type poolMesh struct {
	pool
	routers []*route.Router
	queues  []queue.Set
	working map[string]chan struct{} // by backend; has an element for each busy worker
	tasks   sync.WaitGroup

	mu     sync.Mutex
	open   map[string]int // requests at each backend
	result *poolResult
}

// start returns a mesh whose POPs know each other. It runs until the test ends.
func (p pool) start(t *testing.T, result *poolResult) *poolMesh {
	m := &poolMesh{pool: p, queues: make([]queue.Set, p.pops), working: map[string]chan struct{}{}, open: map[string]int{}, result: result}
	var rows mesh.Rows
	var limit int64
	if p.isLimited {
		limit = int64(p.workers)
	}
	for i := range p.backends {
		id := fmt.Sprint("web-", i+1)
		rows.Backends = append(rows.Backends, []any{id, "web", "eu", "192.0.2.1", int64(80 + i), nil, nil, int64(100), limit, nil})
		m.working[id] = make(chan struct{}, p.workers)
	}
	for i := range p.pops {
		router := route.NewRouter(route.NewAffinity(0, 0))
		router.Update(mesh.NewSnapshot(mesh.POP{Node: fmt.Sprint("pop-", i), Region: "eu"}, rows, nil), time.Now())
		m.routers, m.queues[i].Finder = append(m.routers, router), search.NewFinder(router)
	}
	t.Cleanup(m.tasks.Wait)
	for i := 0; i < p.pops && p.pops > 1; i++ {
		m.tasks.Go(func() { m.report(t.Context(), i) })
		time.Sleep(rand.N(route.ReportEvery))
	}
	time.Sleep(time.Second)
	return m
}

// report is the loop of replication.Load.
func (m *poolMesh) report(ctx context.Context, self int) {
	router, reporter := m.routers[self], &route.Reporter{}
	reporter.Divides.Store(true)
	arrivals := make([]time.Time, m.pops)
	for ctx.Err() == nil {
		report, due := router.Report(reporter, time.Now())
		if rand.N(50) == 0 {
			time.Sleep(m.stall)
		}
		if due {
			m.send(self, report, arrivals)
		}
		router.Waitlist().Serve()
		select {
		case <-time.After(route.UrgentEvery + rand.N(time.Millisecond)):
		case <-router.Waitlist().Nudges():
			time.Sleep(time.Until(router.Waitlist().Earliest()))
		}
	}
}

// send delivers a report to each peer, after the one before it. arrivals has the time of that one for each POP.
func (m *poolMesh) send(self int, report route.Report, arrivals []time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.result.reports++
	report.POP, report.Seq = fmt.Sprint("pop-", self), uint64(m.result.reports)
	if self < m.olderPOPs {
		report.Notes = notesOf09(report.Notes)
	}
	delay := m.delay + 500*time.Microsecond
	for i, peer := range m.routers {
		if i == self {
			continue
		}
		takes := max(delay+scale(m.jitter, rand.ExpFloat64()), time.Until(arrivals[i])+1)
		arrivals[i] = time.Now().Add(takes)
		received := report
		received.At = arrivals[i].Add(-delay)
		if i < m.olderPOPs {
			received.Notes = notesOf09(report.Notes)
		}
		time.AfterFunc(takes, func() { peer.Learn(received, time.Now()) })
	}
}

// notesOf09 returns what a POP of 0.9 sends and understands of the notes.
func notesOf09(notes route.Notes) route.Notes {
	claims := slices.DeleteFunc(slices.Clone(notes["claim"]), func(n route.Note) bool { return n.App == "" })
	return route.Notes{"ticket": notes["ticket"], "claim": append(claims, route.Note{Text: "1"})}
}

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }

// play sends requests with Poisson arrivals, whose work has a bounded Pareto distribution. It returns after the last response.
func (m *poolMesh) play(ctx context.Context, seed uint64) {
	const shape, meanWork = 1.1, 2.458 // of that distribution from 1 to 10
	var clients sync.WaitGroup
	dice := rand.New(rand.NewPCG(seed, 2))
	for range m.requests {
		time.Sleep(scale(m.work, dice.ExpFloat64()*meanWork/m.busy/float64(m.backends*m.workers)))
		work := scale(m.work, math.Pow(1-dice.Float64()*(1-math.Pow(0.1, shape)), -1/shape))
		pop := int(dice.Float64() * float64(m.pops))
		if dice.Float64() < m.atFirst {
			pop = 0
		}
		clients.Go(func() { m.request(ctx, pop, work) })
	}
	clients.Wait()
}

// request sends one request through a POP, and returns how long it has waited there and at its backend.
func (m *poolMesh) request(ctx context.Context, pop int, work time.Duration) time.Duration {
	var s search.Search
	queues, now := &m.queues[pop], time.Now()
	goal := &search.Goal{Kind: search.Request, Query: route.Query{App: "web"}, Unbound: true, Attempts: 2, Since: now, Deadline: now.Add(30 * time.Second)}
	if pop == m.pops-1 && m.lastHasNoQueue {
		goal.Deadline = now
	}
	step := queues.Next(&s, goal, now)
	if step.IsWait() {
		step = queues.Await(ctx, &s, goal, step)
	}
	s.End(queues.Finder)
	waited := time.Since(now)
	if step.Action == search.Connect {
		held := m.serve(step.Choice.Backend.ID, work)
		queues.Release(step.Choice, held)
		waited += held - work
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.result.waits = append(m.result.waits, waited)
	if step.Action != search.Connect {
		m.result.refused++
	}
	return waited
}

// serve waits for a worker of the backend and for its work, and returns the time of both.
func (m *poolMesh) serve(backend string, work time.Duration) time.Duration {
	began := time.Now()
	m.mu.Lock()
	if m.open[backend]++; m.isLimited && m.open[backend] > m.workers {
		m.result.overLimit++
	}
	m.mu.Unlock()
	m.working[backend] <- struct{}{}
	time.Sleep(work)
	<-m.working[backend]
	m.mu.Lock()
	defer m.mu.Unlock()
	m.open[backend]--
	return time.Since(began)
}
