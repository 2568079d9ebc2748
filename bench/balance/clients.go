package main

import (
	"math"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const localShare = 0.9 // share of the clients that always reach a POP in their region

// offeredConnections returns how many connections would be open at once without limits.
func (w *world) offeredConnections() int {
	soft := 0.0
	for _, b := range w.rows {
		soft += float64(b.SoftLimit)
	}
	return int(w.scenario.load * soft)
}

// openInitialConnections opens as many connections as are open in the steady state.
func (w *world) openInitialConnections() {
	for range w.offeredConnections() {
		r := w.regions[w.rng.IntN(len(w.regions))]
		w.openConnection(r, seconds(w.sessions.rest(w.rng)))
	}
}

// openNewConnections opens the new connections of one tick.
func (w *world) openNewConnections() {
	each := float64(w.offeredConnections()) / w.sessions.mean() / float64(len(w.regions)) * tick.Seconds()
	for i, r := range w.regions {
		rate := each
		if t := w.now.Sub(start); i == 0 && w.surge > 0 && t >= failAt && t < surgeEnd {
			rate *= 1 + (w.surge-1)*min(1, (t-failAt).Seconds()/rampTime.Seconds())
		}
		for n := poisson(w.rng, rate); n > 0; n-- {
			w.openConnection(r, seconds(w.sessions.length(w.rng)))
		}
	}
}

func poisson(rng *rand.Rand, mean float64) (n int) {
	for p, least := rng.Float64(), math.Exp(-mean); p > least; n++ {
		p *= rng.Float64()
	}
	return n
}

func (w *world) openConnection(r geo.Region, lasts time.Duration) {
	p := w.pickPOP(r)
	q := route.Query{Place: geo.Place{Country: "XX", Region: r}, Client: w.clientAddr()}
	w.opened++
	if !w.strict && w.distance == 0 {
		w.serve(p, q, p.router.Pick(q, nil, w.now, w.rng.Uint64()), lasts)
		return
	}
	w.pickBackend(p, &client{q: q, duration: lasts, waitUntil: w.now.Add(maxWait)})
}

// pickPOP returns the POP that a client in the region reaches.
func (w *world) pickPOP(r geo.Region) *pop {
	home := w.rng.Float64() < localShare
	for {
		p := w.pops[w.rng.IntN(len(w.pops))]
		if !p.dead && (!home || p.region == r) {
			return p
		}
	}
}

// clientAddr returns the address of a client. If the scenario is sticky, half of
// the clients come from 2,000 addresses.
func (w *world) clientAddr() netip.Addr {
	n := w.rng.Uint32() | 1<<31
	if w.sticky && w.rng.IntN(2) == 0 {
		n = w.rng.Uint32N(2000)
	}
	return netip.AddrFrom4([4]byte{byte(n >> 24), byte(n >> 16), byte(n >> 8), byte(n)})
}
