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
	minWork     = 300 * time.Millisecond
	maxWork     = 3 * time.Second
	paretoShape = 1.1
)

// request is one entry of a trace.
type request struct {
	at      time.Duration // since the start of the trace
	work    time.Duration
	proxy   int
	visitor netip.Addr
}

// newTrace returns Poisson arrivals, in their order, whose work adds up to the share load of the workers' time.
// Each seed has its own visitors, so that no affinity lasts from one trace to the next.
func newTrace(seed int, window time.Duration, load float64) (trace []request) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	for left := time.Duration(load * backends * float64(window)); left > 0; {
		r := request{at: time.Duration(random.Int64N(int64(window))), work: drawWork(random), proxy: random.IntN(proxies)}
		r.visitor = netip.AddrFrom4([4]byte{127, byte(seed), byte(r.proxy), byte(1 + random.IntN(visitorsPerProxy))})
		trace, left = append(trace, r), left-r.work
	}
	slices.SortFunc(trace, func(a, b request) int { return cmp.Compare(a.at, b.at) })
	return trace
}

func drawWork(random *rand.Rand) time.Duration {
	shareBelowMax := 1 - math.Pow(float64(minWork)/float64(maxWork), paretoShape)
	return time.Duration(float64(minWork) / math.Pow(1-random.Float64()*shareBelowMax, 1/paretoShape))
}
