package queue_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/queue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// pool describes a mesh in front of sleeping workers, and its visitors.
type pool struct {
	pops, backends, workers int  // workers of each backend
	isLimited               bool // the hard limit equals the workers
	hidesWaits              bool // the POPs do not hear of the waiting clients of others, so none yields a slot
	lastHasNoQueue          bool // the last POP has backend_wait_secs: 0
	sideApps                int  // further apps, each with three backends without a limit and a light load

	// POPs and backends are dealt out to the regions in turn. With fewer backends than regions, the last regions have none.
	regions      []float64     // replaces busy: the load of each region's visitors, as a share of the first region's workers
	apart        time.Duration // the round trip between two regions
	isUnmeasured bool          // the POPs do not know that round trip, so they send requests on at once
	queueTimeout time.Duration // 0: 30 s
	isRegional   bool          // the service has the option regional_queues
	switchEvery  time.Duration // the option is turned on and off at this interval, at each POP at another moment
	popsWithout  int           // so many POPs, the last ones, never get the option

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
	travelled                   int           // requests that another region has served
	guests                      int           // those of them that took their slots there
	entries                     int           // counts, rates and notes in all reports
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

// entryRate returns the entries in those reports.
func (r poolResult) entryRate() float64 { return float64(r.entries) / r.popTime.Seconds() }

func (r poolResult) String() string {
	return fmt.Sprintf("mean %d ms, p99 %d ms; of %d requests, %d refused, %d over the limit and %d far, with %d guests; %.0f reports with %.0f entries a second",
		r.mean().Milliseconds(), r.p99().Milliseconds(), len(r.waits), r.refused, r.overLimit, r.travelled, r.guests, r.reportRate(), r.entryRate())
}

// measure plays one trace for each seed. A trace does not depend on the number of POPs.
func (p pool) measure(t *testing.T, seeds uint64) (result poolResult) {
	for seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			m := p.start(t, &result)
			began := time.Now()
			m.play(t.Context(), seed)
			result.popTime += time.Since(began) * time.Duration(p.pops)
		})
	}
	slices.Sort(result.waits)
	return result
}

// regionOf returns the region of the POP or the backend with this index.
func (p pool) regionOf(i int) geo.Region {
	return []geo.Region{"eu", "us", "ap", "sa"}[i%max(1, len(p.regions))]
}

// oneWay returns the time that a packet takes between two regions.
func (p pool) oneWay(from, to geo.Region) time.Duration {
	if from == to {
		return 0
	}
	return p.apart / 2
}

// roundTrips returns what a POP has measured.
func (p pool) roundTrips(pop int) map[geo.Region]time.Duration {
	measured := map[geo.Region]time.Duration{}
	for i := 0; i < len(p.regions) && !p.isUnmeasured; i++ {
		measured[p.regionOf(i)] = 2 * p.oneWay(p.regionOf(pop), p.regionOf(i))
	}
	return measured
}

// poolMesh is a running pool, with the real routers and queues.
type poolMesh struct {
	pool
	rows    mesh.Rows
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
		rows.Backends = append(rows.Backends, []any{id, "web", string(p.regionOf(i)), "192.0.2.1", int64(80 + i), nil, nil, int64(100), limit, nil})
		m.working[id] = make(chan struct{}, p.workers)
	}
	for i := range 3 * p.sideApps {
		rows.Backends = append(rows.Backends, []any{fmt.Sprint("side-", i), fmt.Sprint("side-", i/3), string(p.regionOf(i)), "192.0.2.2", int64(80 + i), nil, nil, int64(100), nil, nil})
	}
	m.rows = rows
	for i := range p.pops {
		router := route.NewRouter(affinity.NewAddresses(0, 0))
		m.routers, m.queues[i].Finder = append(m.routers, router), search.NewFinder(router)
		m.setOption(i, p.isRegional)
		router.SetRoundTrips(p.roundTrips(i))
		router.AcceptGuests(true)
	}
	t.Cleanup(m.tasks.Wait)
	for i := 0; i < p.pops && p.pops > 1; i++ {
		m.tasks.Go(func() { m.report(t.Context(), i) })
		time.Sleep(rand.N(reports.Every))
	}
	time.Sleep(time.Second)
	if p.isRegional {
		time.Sleep(2 * time.Second) // until the homes inherit
	}
	if p.switchEvery > 0 {
		m.tasks.Go(func() { m.switchOption(t.Context()) })
	}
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
		case <-time.After(reports.UrgentEvery + rand.N(time.Millisecond)):
		case <-router.Waitlist().Nudges():
			time.Sleep(time.Until(router.Waitlist().Earliest()))
		}
	}
}

// send delivers a report to each peer, after the one before it. arrivals has the time of that one for each POP.
func (m *poolMesh) send(self int, report reports.Report, arrivals []time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.result.reports++
	m.result.entries += len(report.Counts) + len(report.Rates)
	for _, notes := range report.Notes {
		m.result.entries += len(notes)
	}
	report.POP, report.Seq = fmt.Sprint("pop-", self), uint64(m.result.reports)
	if m.hidesWaits {
		report.Notes = maps.Clone(report.Notes)
		delete(report.Notes, "wait")
	}
	for i, peer := range m.routers {
		if i == self {
			continue
		}
		delay := m.delay + 500*time.Microsecond + m.oneWay(m.regionOf(self), m.regionOf(i))
		takes := max(delay+scale(m.jitter, rand.ExpFloat64()), time.Until(arrivals[i])+1)
		arrivals[i] = time.Now().Add(takes)
		received := report
		received.At = arrivals[i].Add(-delay)
		time.AfterFunc(takes, func() { peer.Learn(received, time.Now()) })
	}
}

func scale(d time.Duration, factor float64) time.Duration { return time.Duration(float64(d) * factor) }

// arrival is a request of a trace.
type arrival struct {
	at, work time.Duration
	pop      int
}

// trace returns requests with Poisson arrivals, whose work has a bounded Pareto distribution.
func (p pool) trace(seed uint64) (all []arrival) {
	const shape, meanWork = 1.1, 2.458 // of that distribution from 1 to 10
	dice := rand.New(rand.NewPCG(seed, 2))
	var r arrival
	for range p.requests {
		r.at += scale(p.work, dice.ExpFloat64()*meanWork/p.busyWorkers())
		r.work = scale(p.work, math.Pow(1-dice.Float64()*(1-math.Pow(0.1, shape)), -1/shape))
		if r.pop = p.popAt(dice.Float64()); dice.Float64() < p.atFirst {
			r.pop = 0
		}
		all = append(all, r)
	}
	return all
}

// play sends the requests of a trace, and returns after the last response.
func (m *poolMesh) play(ctx context.Context, seed uint64) {
	var clients sync.WaitGroup
	sideLoad, stop := context.WithCancel(ctx)
	defer stop()
	m.tasks.Go(func() { m.playSideApps(sideLoad, seed) })
	began := time.Now()
	for _, r := range m.trace(seed) {
		time.Sleep(time.Until(began.Add(r.at)))
		clients.Go(func() { m.request(ctx, r.pop, r.work) })
	}
	clients.Wait()
}

// busyWorkers returns the mean number of workers that the requests need.
func (p pool) busyWorkers() float64 {
	if p.regions == nil {
		return p.busy * float64(p.backends*p.workers)
	}
	backendsOfFirst := (p.backends + len(p.regions) - 1) / len(p.regions)
	return sum(p.regions) * float64(backendsOfFirst*p.workers)
}

// popAt returns the POP for a random number in [0, 1). Each gets requests in proportion to the load of its region.
func (p pool) popAt(random float64) (pop int) {
	if p.regions == nil {
		return int(random * float64(p.pops))
	}
	loads := slices.Repeat(p.regions, p.pops/len(p.regions))
	for sum(loads[:pop+1]) <= random*sum(loads) {
		pop++
	}
	return pop
}

func sum(numbers []float64) (total float64) {
	for _, n := range numbers {
		total += n
	}
	return total
}

// playSideApps sends each side app a quick call through each POP about every three seconds, until ctx ends.
func (m *poolMesh) playSideApps(ctx context.Context, seed uint64) {
	dice := rand.New(rand.NewPCG(seed, 3))
	for m.sideApps > 0 && ctx.Err() == nil {
		time.Sleep(scale(3*time.Second, dice.ExpFloat64()/float64(m.sideApps*m.pops)))
		query := route.Query{App: fmt.Sprint("side-", dice.IntN(m.sideApps))}
		choice := m.routers[dice.IntN(m.pops)].PickUnbound(query, route.Only{}, nil, time.Now(), dice.Uint64())
		m.tasks.Go(func() {
			time.Sleep(quickCall)
			choice.Slot.Release(quickCall)
		})
	}
}

// request sends one request through a POP, and returns its whole time less its work: the waits there and at its backend, and its travel.
func (m *poolMesh) request(ctx context.Context, pop int, work time.Duration) time.Duration {
	began := time.Now()
	goal := &search.Goal{Kind: search.Request, Query: route.Query{App: "web"}, Unbound: true, Attempts: 2, Since: began, Deadline: began.Add(cmp.Or(m.queueTimeout, 30*time.Second))}
	if pop == m.pops-1 && m.lastHasNoQueue {
		goal.Deadline = began
	}
	goal.MayBeGuest = m.routers[pop].Snapshot().Service("web").RegionalQueues
	choice := m.reserve(ctx, pop, goal)
	for choice.Guest != nil && !m.visit(ctx, choice.Guest, goal, work) {
		choice = m.reserve(ctx, pop, goal)
	}
	if choice.Backend != nil && choice.Guest == nil {
		way := m.oneWay(m.regionOf(pop), choice.Backend.Region)
		time.Sleep(way)
		held := m.serve(choice.Backend.ID, work) + 2*way
		time.Sleep(way)
		m.queues[pop].Release(choice, held)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	waited := time.Since(began) - work
	if choice.Backend == nil {
		waited += work
		m.result.refused++
	} else if choice.Backend.Region != m.regionOf(pop) {
		m.result.travelled++
	}
	m.result.waits = append(m.result.waits, waited)
	return waited
}

// reserve returns a choice without a backend if the request has got no slot.
func (m *poolMesh) reserve(ctx context.Context, pop int, goal *search.Goal) route.Choice {
	var s search.Search
	queues := &m.queues[pop]
	defer s.End(queues.Finder)
	step := queues.Next(&s, goal, time.Now())
	if step.IsWait() {
		step = queues.Await(ctx, &s, goal, step)
	}
	return step.Choice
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
