package shares_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/proxy/route/permits"
)

// The model runs the routers of a small mesh in virtual time. Clients queue at all POPs, while POPs restart, are upgraded,
// lose reports and are cut off. Whenever a client gets a slot, the model counts the backend's real connections.

var (
	seeds     = flag.Uint64("seeds", 12, "number of histories of the model")
	firstSeed = flag.Uint64("first-seed", 1, "seed of the first one")
)

// rules are those of an upgrade. The zero value has today's.
type rules struct {
	oldProcessKeepsASlot bool // instead of asking its successor
	successorKnowsNoPeer bool // instead of inheriting their reports
}

func TestSharesHoldInAnyHistory(t *testing.T) {
	needs.Slow(t, needs.Landing)
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		if w := play(seed, rules{}); w.failure != "" {
			t.Errorf("seed %d: %s\n%s", seed, w.failure, strings.Join(w.history, "\n"))
		}
	}
}

// The model must be able to fail, so it has to notice each rule of an upgrade that is left out.
func TestModelNeedsEachRuleOfAnUpgrade(t *testing.T) {
	needs.Slow(t, needs.Landing)
	for _, r := range []rules{{oldProcessKeepsASlot: true}, {successorKnowsNoPeer: true}} {
		seed := uint64(1)
		for seed <= 100 && play(seed, r).failure == "" {
			seed++
		}
		if seed > 100 {
			t.Errorf("no history fails with %+v", r)
		}
		t.Logf("%+v fails with seed %d", r, seed)
	}
}

// play runs one history: faults for half a minute, and then time for all queues to empty.
func play(seed uint64, r rules) *world {
	w := newWorld(rand.New(rand.NewPCG(seed, 0)), r)
	w.pass(2 * time.Second)
	w.hasArrivals = true
	for end := w.now.Add(30 * time.Second); w.now.Before(end) && w.failure == ""; {
		w.pass(w.between(0, 3*time.Second))
		faults[w.random.IntN(len(faults))](w, w.pops[w.random.IntN(len(w.pops))])
	}
	w.hasArrivals = false
	for w.lastServed = w.now; w.waiting() > 0 && w.failure == ""; w.pass(time.Second) {
		if w.now.Sub(w.lastServed) > 2*w.meanHold+permits.MaxSilence+time.Second {
			w.failure = fmt.Sprintf("%d clients get no slot: %s", w.waiting(), w.describe())
		}
	}
	return w
}

var faults = []func(w *world, p *pop){
	func(w *world, p *pop) { w.upgrade(p) },
	func(w *world, p *pop) { w.restart(p) },
	func(w *world, _ *pop) { // a rolling upgrade
		for _, p := range w.pops {
			w.upgrade(p)
			w.pass(w.between(0, time.Second))
		}
	},
	func(w *world, p *pop) { // a short outage, in which one side is upgraded
		w.cutOff(p, w.between(2*time.Second, 5*time.Second), func() { w.upgrade(w.pops[w.random.IntN(len(w.pops))]) })
	},
	func(w *world, p *pop) { w.cutOff(p, w.between(0, 15*time.Second), func() {}) },
	func(w *world, p *pop) {
		w.loseReports(p, w.pops[w.random.IntN(len(w.pops))], w.between(0, 400*time.Millisecond))
	},
	func(w *world, p *pop) { // the successor dies, and the old process keeps its clients
		w.upgrade(p)
		w.pass(w.between(0, time.Second))
		w.killNewest(p)
	},
}
