package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

const (
	workers         = 8 // requests that a backend works on at a time; the others wait in its queue
	shortestRequest = 5 * time.Millisecond
	longestRequest  = 200 * time.Millisecond
	requestWarmUp   = 5 * time.Second
	requestWindow   = 30 * time.Second
	burstEvery      = 5 * time.Second
	tolerance       = 1.05 // of our p99 over the better one of the others
)

// site describes HTTP requests for the backends of one region, through POPs that are 100 ms apart.
type site struct {
	name           string
	pops, backends int
	load           float64 // share of the workers' time that the requests need
	slowBackend    bool    // backend 0 takes ten times as long
	busyPOP        bool    // POP 0 gets 80 % of the clients
	burst          int     // further requests that come at once, every burstEvery
	hardLimit      int64   // for edgeproxy only: the others cannot count the requests of all POPs
}

var sites = func() (list []site) {
	for _, pops := range []int{3, 10} {
		add := func(name string, s site) {
			s.name, s.pops, s.backends = fmt.Sprintf("HTTP P%d %s", pops, name), pops, 6
			list = append(list, s)
		}
		add("load 0.5", site{load: 0.5})
		add("load 0.85", site{load: 0.85})
		add("slow backend", site{load: 0.7, slowBackend: true})
		add("busy POP", site{load: 0.85, busyPOP: true})
		add("burst", site{load: 0.5, burst: 200})
		add("slow backend, busy POP, burst", site{load: 0.7, slowBackend: true, busyPOP: true, burst: 200})
		add("busy POP, hard limit 30", site{load: 0.85, busyPOP: true, hardLimit: 30})
	}
	return list
}()

// A balancer chooses the backend for a request at one POP.
type balancer interface {
	// pick returns the index of the backend and a function to call when it has answered.
	// The index is negative if the request has to wait at the POP.
	pick(client netip.Addr) (backend int, done func())
}

// roundRobin takes the backends in turn.
type roundRobin struct{ next, backends int }

func (r *roundRobin) pick(netip.Addr) (int, func()) {
	r.next = (r.next + 1) % r.backends
	return r.next, func() {}
}

// leastConnections takes the backend with the fewest requests of this POP, and equal ones in turn.
type leastConnections struct {
	last int
	open []int
}

func (l *leastConnections) pick(netip.Addr) (int, func()) {
	best := (l.last + 1) % len(l.open)
	for i := range l.open {
		if j := (l.last + 1 + i) % len(l.open); l.open[j] < l.open[best] {
			best = j
		}
	}
	l.last = best
	l.open[best]++
	return best, func() { l.open[best]-- }
}

// meshBalancer is edgeproxy.
type meshBalancer struct {
	world *world
	pop   *pop
}

func (m meshBalancer) pick(client netip.Addr) (int, func()) {
	w, q := m.world, route.Query{Client: client, Waits: true}
	choice, began := m.pop.router.Pick(q, nil, w.now, w.rng.Uint64()), w.now
	if choice.Backend == nil {
		return -1, nil
	}
	return w.indexOf(choice.Backend.ID), func() {
		m.pop.router.Bind(q, choice, began)
		choice.Slot.Release(w.now.Sub(began))
	}
}

// policies make the balancer of one POP. The first is ours.
var policies = []func(*world, *pop) balancer{
	func(w *world, p *pop) balancer { return meshBalancer{w, p} },
	func(w *world, _ *pop) balancer { return &roundRobin{w.rng.IntN(len(w.rows)), len(w.rows)} },
	func(w *world, _ *pop) balancer {
		return &leastConnections{w.rng.IntN(len(w.rows)), make([]int, len(w.rows))}
	},
}

// siteRun is one run of a site with one policy.
type siteRun struct {
	site
	world     *world
	clients   *rand.Rand // apart from the world's, so that all policies get the same requests
	balancers []balancer
	freeAt    [][workers]time.Time // by backend: when each worker has finished its queue
	waits     []time.Duration      // from a request's arrival to its answer
}

// p99 returns the time in ms within which 99 % of the clients have their answer.
func (s site) p99(policy func(*world, *pop) balancer, seed uint64) float64 {
	w := newWorld(scenario{pops: s.pops, backends: s.backends, distance: 100 * time.Millisecond, oneRegion: true, hardLimit: s.hardLimit}, seed)
	r := &siteRun{site: s, world: w, clients: rand.New(rand.NewPCG(seed, 8)), freeAt: make([][workers]time.Time, s.backends)}
	for _, p := range w.pops {
		r.balancers = append(r.balancers, policy(w, p))
	}
	r.play(requestWarmUp)
	r.waits = nil
	r.play(requestWindow)
	slices.Sort(r.waits)
	return r.waits[len(r.waits)*99/100].Seconds() * 1000
}

func (r *siteRun) play(d time.Duration) {
	for w, end := r.world, r.world.now.Add(d); w.now.Before(end); {
		w.advance(tick)
		n := poisson(r.clients, r.rate()*tick.Seconds())
		if w.now.Sub(start)%burstEvery == burstEvery/2 {
			n += r.burst
		}
		for range n {
			r.arrive()
		}
	}
}

// rate returns the requests per second. Their lengths are uniform on a logarithmic scale.
func (s site) rate() float64 {
	speed := float64(s.backends)
	if s.slowBackend {
		speed -= 0.9
	}
	mean := (longestRequest - shortestRequest).Seconds() / math.Log(float64(longestRequest/shortestRequest))
	return s.load * speed * workers / mean
}

func (r *siteRun) arrive() {
	n := r.clients.Uint32()
	pop := int(n) % r.pops
	if r.busyPOP {
		if pop = 1 + int(n)%(r.pops-1); r.clients.Float64() < 0.8 {
			pop = 0
		}
	}
	length := time.Duration(float64(shortestRequest) * math.Pow(float64(longestRequest/shortestRequest), r.clients.Float64()))
	r.send(r.balancers[pop], netip.AddrFrom4([4]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)}), length, r.world.now)
}

// send queues the request at the backend that the balancer picks.
func (r *siteRun) send(b balancer, client netip.Addr, length time.Duration, arrived time.Time) {
	w := r.world
	backend, done := b.pick(client)
	if backend < 0 {
		w.after(reports.UrgentEvery, func() { r.send(b, client, length, arrived) })
		return
	}
	if backend == 0 && r.slowBackend {
		length *= 10
	}
	worker := &r.freeAt[backend][0]
	if worker.Before(w.now) {
		*worker = w.now
	}
	*worker = worker.Add(length)
	r.waits = append(r.waits, worker.Sub(arrived))
	w.after(worker.Sub(w.now), done)
	slices.SortFunc(r.freeAt[backend][:], time.Time.Compare)
}

// compare returns the mean p99 of each policy, and ours over the better one of the others.
func (s site) compare(first uint64, seeds int) (p99 []float64, ratio float64) {
	p99 = make([]float64, len(policies))
	for i, policy := range policies {
		for seed := range uint64(seeds) {
			p99[i] += s.p99(policy, first+seed) / float64(seeds)
		}
	}
	return p99, p99[0] / slices.Min(p99[1:])
}

// playRequests prints the results of the sites whose name contains only, and reports whether they meet their target.
func playRequests(only string, first uint64, seeds int) bool {
	allMet := true
	fmt.Printf("\n%-52s %9s %11s %9s %7s\n", "p99 until the answer, ms", "edgeproxy", "round robin", "leastconn", "ratio")
	for _, s := range sites {
		if strings.Contains(s.name, only) {
			p99, ratio := s.compare(first, seeds)
			fmt.Printf("%-52s %9.0f %11.0f %9.0f %7.2f  %s\n", s.name, p99[0], p99[1], p99[2], ratio, verdict(ratio <= tolerance))
			allMet = allMet && ratio <= tolerance
		}
	}
	return allMet
}
