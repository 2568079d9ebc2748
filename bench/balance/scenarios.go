package main

import (
	"fmt"
	"strings"
	"time"
)

// scenario describes a mesh, its clients, and the targets for the result.
type scenario struct {
	name           string
	pops, backends int
	load           float64 // ρ: offered concurrent connections / Σ soft
	staleness      time.Duration
	distance       time.Duration // one way between two POPs; if set, they send real reports with claims, and staleness is not used
	oneRegion      bool          // all POPs and backends are in one region, and the backends have hardLimit
	hardLimit      int64
	warmUp, window time.Duration
	shortSessions  bool    // sessions of 50 ms, exponential; otherwise Pareto 1.5 of median 10 s
	weighted       bool    // weights 1, 2, 4 × soft 50, 100, 200, hard 2·soft
	surge          float64 // factor for the new clients of region 0 from 25 to 55 s
	backendDies    bool    // backend 0 is down from 25 to 45 s
	popDies        bool    // POP 0 is down from 25 to 45 s
	sticky         bool    // half of the connections come from 2,000 addresses
	strict         bool    // hard limits are strict: every connection needs a right
	target         result
	overlay        *overlayModel // nil unless it is a case of large meshes
}

func (sc scenario) regionCount() int {
	switch {
	case sc.oneRegion:
		return 1
	case sc.overlay != nil:
		return ringSites
	case sc.backends < 15:
		return 3
	}
	return 5
}

// result has the figures of a run, or the highest allowed ones.
type result struct {
	imbalance       float64 // p99 of largest load/C over the region's ΣLoad/ΣC
	peak            float64 // largest (load - hard)/hard
	outside         float64 // share of the connections that left the client's region although it had room
	refused         float64 // share of the connections that were refused
	refusedWithRoom float64 // the same, but only while a backend had room
	afterReturn     float64 // p99 of load/C of backend 0 after its return over the region's ΣLoad/ΣC
	delayed         float64 // share of the connections that waited for a right or a claim
}

const unbounded = 1e9

func baseScenario(name string, staleness time.Duration, imbalance float64) scenario {
	return scenario{
		name: name, pops: 20, backends: 50, load: 0.8, staleness: staleness, warmUp: 20 * time.Second, window: 60 * time.Second,
		target: result{imbalance: imbalance, peak: unbounded, outside: unbounded, refused: 0, refusedWithRoom: 0, afterReturn: unbounded, delayed: 0},
	}
}

var scenarios = func() []scenario {
	ms := time.Millisecond
	list := []scenario{
		baseScenario("S=0.004 (fresh)", 4*ms, 1.030),
		baseScenario("S=0.1", 100*ms, 1.055),
		baseScenario("S=0.5", 500*ms, 1.070),
		baseScenario("S=1", time.Second, 1.075),
		baseScenario("S=5", 5*time.Second, 1.100),
	}
	add := func(name string, imbalance float64, change func(*scenario)) {
		sc := baseScenario(name, time.Second, imbalance)
		change(&sc)
		list = append(list, sc)
	}
	add("S=1 P3 B9 R3", 1.045, func(s *scenario) { s.pops, s.backends = 3, 9 })
	add("S=1 weights", 1.200, func(s *scenario) { s.weighted = true })
	add("S=1 short sessions", 1.100, func(s *scenario) { s.shortSessions, s.warmUp, s.window = true, 10*time.Second, 15*time.Second })
	add("S=1 rho 0.2, region 0 x10: must spill", 1.170, func(s *scenario) {
		s.load, s.surge = 0.2, 10
		s.target.peak, s.target.outside = 0.10, 0.07
	})
	add("S=1 rho 0.2, region 0 x10, strict limits", 1.220, func(s *scenario) {
		s.load, s.surge, s.strict = 0.2, 10, true
		s.target.peak, s.target.outside, s.target.delayed = 0, 0.07, 0.08
	})
	add("S=1 rho 1.3: above hard", 1.065, func(s *scenario) {
		s.load = 1.3
		s.target.peak, s.target.refused, s.target.refusedWithRoom = 0.12, 0.06, unbounded
	})
	add("S=1 backend 0 dies and returns", 1.075, func(s *scenario) { s.backendDies = true; s.target.afterReturn = 1.10 })
	add("S=1 rho 1.1, POP 0 dies and returns", 1.070, func(s *scenario) {
		s.load, s.popDies = 1.1, true
		s.target.refused, s.target.refusedWithRoom = unbounded, 0.003
	})
	add("S=1 half sticky", 1.085, func(s *scenario) { s.sticky = true })
	near := func(name string, imbalance float64, change func(*scenario)) {
		add("100 ms apart"+name, imbalance, func(s *scenario) {
			s.distance, s.target.peak = 100*ms, 0.03
			change(s)
		})
	}
	near("", 1.070, func(*scenario) {})
	near(", short sessions", 1.400, func(s *scenario) {
		s.shortSessions, s.warmUp, s.window = true, 10*time.Second, 5*time.Second
		s.target.delayed = 0.002
	})
	near(", region 0 x10: must spill", 1.220, func(s *scenario) {
		s.load, s.surge = 0.2, 10
		s.target.outside, s.target.delayed = 0.07, 0.12
	})
	near(", rho 1.3: above hard", 1.065, func(s *scenario) {
		s.load = 1.3
		s.target.refused, s.target.refusedWithRoom, s.target.delayed = 0.07, unbounded, unbounded
	})
	return list
}()

// missedTargets returns which of the scenario's targets are missed, or "" if none is.
func (r result) missedTargets(sc scenario) string {
	var why []string
	check := func(what string, got, most float64) {
		if got > most+1e-9 {
			why = append(why, fmt.Sprintf("%s %.4g above %.4g", what, got, most))
		}
	}
	check("imbalance", r.imbalance, sc.target.imbalance)
	check("peak", r.peak, sc.target.peak)
	check("outside", r.outside, sc.target.outside)
	check("refused", r.refused, sc.target.refused)
	check("refused with room", r.refusedWithRoom, sc.target.refusedWithRoom)
	check("returned", r.afterReturn, sc.target.afterReturn)
	check("delayed", r.delayed, sc.target.delayed)
	return strings.Join(why, ", ")
}
