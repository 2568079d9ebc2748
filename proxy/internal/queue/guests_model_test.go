package queue_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/regional"
)

// setOption gives a POP the rows with or without the option regional_queues.
func (m *poolMesh) setOption(pop int, isOn bool) {
	rows := m.rows
	if isOn && pop < m.pops-m.popsWithout {
		service := make([]any, len(mesh.ServiceColumns))
		service[0] = "web"
		rows.Services = [][]any{service}
		rows.NamedOptions = [][]any{{"services/web/http", "1.1"}, {"services/web/regional_queues", "1"}}
	}
	m.routers[pop].Update(mesh.NewSnapshot(mesh.POP{Node: fmt.Sprint("pop-", pop), Region: m.regionOf(pop)}, rows, nil), time.Now())
}

// switchOption turns the option off and on until ctx ends. Each POP gets the row within two round trips.
func (m *poolMesh) switchOption(ctx context.Context) {
	for isOn := !m.isRegional; loops.Sleep(ctx, m.switchEvery); isOn = !isOn {
		for pop := range m.pops {
			m.tasks.Go(func() {
				time.Sleep(rand.N(2 * m.apart))
				m.setOption(pop, isOn)
			})
		}
	}
}

// visit does what package web does with a guest, at both POPs. It returns false if the request must search again.
func (m *poolMesh) visit(ctx context.Context, g *regional.Guest, own *search.Goal, work time.Duration) (isServed bool) {
	home := slices.IndexFunc(m.routers, func(r *route.Router) bool { return r.Snapshot().Self.Node == g.Home })
	waited := time.Since(own.Since)
	g.Depart(time.Now())
	time.AfterFunc(g.Trip, g.Arrived)
	time.Sleep(m.apart / 2)
	defer time.Sleep(m.apart / 2)
	if own.MayBeGuest = m.routers[home].TakesGuests("web"); !own.MayBeGuest {
		return false
	}
	now := time.Now()
	choice := m.reserve(ctx, home, &search.Goal{Kind: search.Request, Query: route.Query{App: "web", IsHosted: true}, Unbound: true,
		Only: route.Only{Region: m.regionOf(home)}, Attempts: 2, Since: now.Add(-waited), Deadline: now.Add(g.MaxWait())})
	if choice.Backend == nil {
		return false
	}
	m.queues[home].Release(choice, m.serve(choice.Backend.ID, work))
	m.mu.Lock()
	defer m.mu.Unlock()
	m.result.guests++
	return true
}

// spill returns the mean delay of proxies that pass a request to the region with the fewest of their requests, if so many
// wait for their own. It plays the same traces as measure, with one proxy in each region.
func (p pool) spill(seeds uint64, after int) time.Duration {
	var total time.Duration
	for seed := range seeds {
		total += p.playSpill(p.trace(seed), after)
	}
	return total / time.Duration(int(seeds)*p.requests)
}

// bestSpill is spill with the best threshold for the pool's load.
func (p pool) bestSpill(seeds uint64) (best time.Duration) {
	best = time.Hour
	for _, after := range []int{0, 1, 2, 3, 4, 6, 8, 12, 16, 24} {
		best = min(best, p.spill(seeds, after))
	}
	return best
}

// never is later than the end of every trace.
const never = 1000 * time.Hour

// playSpill returns the sum of the delays. Each region serves in the order of arrival.
func (p pool) playSpill(trace []arrival, after int) (total time.Duration) {
	type passed struct {
		arrival
		to int
	}
	regions := len(p.regions)
	freeAt, ends, returns := make([][]time.Duration, regions), make([][]time.Duration, regions), map[[2]int][]time.Duration{}
	for i := range freeAt {
		freeAt[i] = make([]time.Duration, p.backends/regions*p.workers)
	}
	serve := func(region int, at, work time.Duration) (end time.Duration) {
		worker := slices.Index(freeAt[region], slices.Min(freeAt[region]))
		end = max(at, freeAt[region][worker]) + work
		freeAt[region][worker], ends[region] = end, append(ends[region], end)
		return end
	}
	var travelling []passed
	land := func(until time.Duration) {
		for ; len(travelling) > 0 && travelling[0].at+p.apart/2 <= until; travelling = travelling[1:] {
			r := travelling[0]
			back, way := serve(r.to, r.at+p.apart/2, r.work)+p.apart/2, [2]int{r.pop % regions, r.to}
			returns[way][slices.Index(returns[way], never)] = back
			total += back - r.at - r.work
		}
	}
	for _, r := range trace {
		land(r.at)
		from, isOver := r.pop%regions, func(end time.Duration) bool { return end <= r.at }
		if ends[from] = slices.DeleteFunc(ends[from], isOver); len(ends[from]) < len(freeAt[from])+after {
			total += serve(from, r.at, r.work) - r.at - r.work
			continue
		}
		var best [2]int
		for i := 1; i < regions; i++ {
			way := [2]int{from, (from + i) % regions}
			if returns[way] = slices.DeleteFunc(returns[way], isOver); i == 1 || len(returns[way]) < len(returns[best]) {
				best = way
			}
		}
		returns[best], travelling = append(returns[best], never), append(travelling, passed{r, best[1]})
	}
	land(never)
	return total
}
