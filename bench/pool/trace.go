//go:build linux

package main

import (
	"cmp"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"
)

const (
	visitorsPerProxy = 25

	// The work of a request has a bounded Pareto distribution: most requests are short, and a few are long.
	workRange   = 10 // the longest over the shortest
	paretoShape = 1.1
)

// request is one entry of a trace.
type request struct {
	at      time.Duration // since the start of the trace
	work    time.Duration
	proxy   int
	visitor netip.Addr
}

// newTrace returns Poisson arrivals, in their order, whose work adds up to the load of the setup.
// Each seed has its own visitors, so that no affinity lasts from one trace to the next.
func newTrace(seed int, s setup) (trace []request) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	for left := time.Duration(s.load * float64(s.backends*s.workers) * float64(s.window)); left > 0; {
		r := request{at: time.Duration(random.Int64N(int64(s.window))), work: drawWork(random, s.minWork), proxy: random.IntN(s.proxies)}
		if s.atFirst > 0 && random.Float64() < s.atFirst {
			r.proxy = 0
		}
		r.visitor = netip.AddrFrom4([4]byte{127, byte(seed), byte(r.proxy), byte(1 + random.IntN(visitorsPerProxy))})
		trace, left = append(trace, r), left-r.work
	}
	slices.SortFunc(trace, func(a, b request) int { return cmp.Compare(a.at, b.at) })
	return trace
}

func drawWork(random *rand.Rand, minWork time.Duration) time.Duration {
	shareBelowMax := 1 - math.Pow(1.0/workRange, paretoShape)
	return time.Duration(float64(minWork) / math.Pow(1-random.Float64()*shareBelowMax, 1/paretoShape))
}
