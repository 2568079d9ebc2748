package escrow

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestPartitions checks that connections never exceed the limit while the mesh is partitioned and
// healed again and again. Clients open whatever they can, POPs fail, and some messages arrive
// long after they were sent.
func TestPartitions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSimulation(rapid.IntRange(2, 5).Draw(t, "POPs"), rapid.SampledFrom([]int64{1, 10, 100}).Draw(t, "limit"))
		s.runFor(time.Second)
		var late []message
		for range rapid.IntRange(1, 12).Draw(t, "phases") {
			groups := map[string]int{}
			for _, pop := range s.pops {
				groups[pop.name] = rapid.IntRange(0, 2).Draw(t, "group of "+pop.name)
				s.randomChange(t, pop)
			}
			s.logf("groups %v", groups)
			loss := rapid.SampledFrom([]int{0, 0, 30, 60}).Draw(t, "loss in %")
			for range rapid.SampledFrom([]int{1, 3, 10, 60, 100}).Draw(t, "quarters of a second") {
				late = append(late, s.stepPartitioned(t, groups, loss)...)
				s.checkLimit(t)
			}
			if n := len(late); n > 0 && rapid.Bool().Draw(t, "late mail arrives") {
				s.inFlight = append(s.inFlight, late[rapid.IntRange(0, n-1).Draw(t, "which"):]...)
				late = nil
			}
		}
	})
}

// randomChange makes a POP fail, start, close its connections, or need other numbers of rights.
func (s *simulation) randomChange(t *rapid.T, pop *testPOP) {
	switch what := rapid.IntRange(0, 11).Draw(t, "fate of "+pop.name); {
	case what < 2 && pop.rights != nil:
		s.logf("%s dies", pop.name)
		s.kill(pop)
	case what < 5 && pop.rights == nil:
		s.logf("%s starts", pop.name)
		s.start(pop)
	case what == 5:
		for pop.close() {
		}
	case what < 8:
		pop.waiting, pop.spareTarget = rapid.Int64Range(0, s.limit).Draw(t, "asks"), rapid.Int64Range(0, s.limit).Draw(t, "spare")
	}
}

// stepPartitioned simulates 250 ms in which messages arrive only within groups. Each POP opens what
// it can. It returns the messages that did not arrive.
func (s *simulation) stepPartitioned(t *rapid.T, groups map[string]int, loss int) (lost []message) {
	all := s.aliveFor(&testPOP{})
	random := rapid.Uint64().Draw(t, "random")
	s.now = s.now.Add(250 * time.Millisecond)
	for _, pop := range s.pops {
		pop.alive = maps.Clone(all)
		maps.DeleteFunc(pop.alive, func(name string, _ uint64) bool { return name == pop.name || groups[name] != groups[pop.name] })
		s.tick(pop)
	}
	for range 10 { // round trips
		mail := slices.Clone(s.inFlight)
		s.inFlight = nil
		for _, l := range mail {
			random = random*6364136223846793005 + 1442695040888963407
			if groups[l.from] != groups[l.To] || int(random>>33)%100 < loss {
				lost = append(lost, l)
				continue
			}
			s.deliver(l)
		}
		for _, pop := range s.pops {
			for pop.rights != nil && pop.waiting > 0 && pop.open() {
			}
		}
	}
	return lost
}
