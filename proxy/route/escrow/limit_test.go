package escrow

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestNeverMoreThanTheLimit checks that rights and connections never exceed the limit, whatever
// messages are lost, repeated or reordered, whichever POPs fail and restart, and whichever others
// they take for alive. When all POPs can reach each other again, every right can be used.
func TestNeverMoreThanTheLimit(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := newSimulation(rapid.IntRange(1, 5).Draw(t, "POPs"), rapid.Int64Range(1, 30).Draw(t, "limit"))
		if rapid.Bool().Draw(t, "begins in peace") {
			s.runFor(time.Second)
		}
		for range rapid.IntRange(0, 400).Draw(t, "steps") {
			s.randomStep(t)
			s.checkLimit(t)
		}
		s.restartAll()
		s.runFor(4 * Lease)
		s.checkLimit(t)
		for _, pop := range s.pops {
			for pop.close() {
			}
		}
		s.runFor(time.Second)
		if last := s.pops[len(s.pops)-1]; s.openAll(last) != s.limit {
			t.Fatalf("%s has %d connections when nobody else has any, want %d\n%s", last.name, last.connections, s.limit, s.state())
		}
	})
}

func TestNoticeOfATermIsNoClaim(t *testing.T) {
	s := newSimulation(2, 1)
	holder, candidate := s.pops[0], s.pops[1]
	s.openAll(holder)
	b := candidate.rights.backends[testBackend]
	b.becomeCandidate(s.now)
	candidate.rights.Receive(s.now, holder.name, Message{Claim: &Claim{Backend: testBackend, Term: b.term, Life: holder.incarnation}})
	if b.home.granting {
		t.Errorf("the new home grants without knowing the rights of %s\n%s", holder.name, s.state())
	}
}

func TestPOPsWithQueuesTakeTurns(t *testing.T) {
	for _, limit := range []int64{1, 2, 4, 30} {
		s := newSimulation(3, limit)
		s.openAll(s.pops[0])
		served := make([]int64, len(s.pops))
		for range 120 {
			for i, pop := range s.pops {
				for pop.waiting = 50; pop.close(); {
				}
				for pop.open() {
					served[i]++
				}
			}
			s.runFor(250 * time.Millisecond)
			s.checkLimit(t)
		}
		if slices.Min(served) < 120*limit/6 {
			t.Errorf("limit %d: served %v, want at least half of an equal share at each POP", limit, served)
		}
	}
}

func TestPOPWhoseStreamsFillItsShareGetsTurns(t *testing.T) {
	for _, streams := range []int64{2, 3} {
		s := newSimulation(2, 4)
		s.openAll(s.pops[0])
		last := []int{0, 0}
		for step := range 120 {
			for i, pop := range s.pops {
				for pop.waiting = 50; (i > 0 || pop.connections > streams) && pop.close(); {
				}
				for pop.open() {
					last[i] = step
				}
			}
			s.runFor(250 * time.Millisecond)
			if s.checkLimit(t); step-slices.Min(last) > 12 {
				t.Fatalf("%d streams: a POP has had no place for 3 s\n%s", streams, s.state())
			}
		}
	}
}

// restartAll starts the POPs that are dead and lets all POPs reach each other.
func (s *simulation) restartAll() {
	for _, pop := range s.pops {
		pop.alive, pop.waiting = nil, 0
		if pop.rights == nil {
			s.start(pop)
		}
	}
}

// randomStep simulates one random event.
func (s *simulation) randomStep(t *rapid.T) {
	pop := rapid.SampledFrom(s.pops).Draw(t, "POP")
	switch what := rapid.IntRange(0, 40).Draw(t, "what"); {
	case what < 14 && len(s.inFlight) > 0:
		s.deliverOrLose(t)
	case what < 20:
		s.now = s.now.Add(time.Duration(rapid.IntRange(0, 600).Draw(t, "ms")) * time.Millisecond)
		s.tick(pop)
	case what < 23:
		s.now = s.now.Add(100 * time.Millisecond)
		s.deliverAll()
	case pop.rights == nil:
		if what < 30 {
			s.logf("%s starts", pop.name)
			s.start(pop)
		} else if what == 39 {
			s.logf("%s is forgotten", pop.name)
			s.forget(pop)
		}
	case what < 28:
		pop.waiting = rapid.Int64Range(0, 4).Draw(t, "asks")
		pop.spareTarget = rapid.Int64Range(0, 6).Draw(t, "spare")
		s.send(pop, pop.rights.Ask(s.now, testBackend, pop.waiting, rapid.Bool().Draw(t, "urgent")))
	case what < 32:
		for n := rapid.IntRange(1, 8).Draw(t, "opens"); n > 0 && pop.open(); n-- {
			s.logf("%s opens, has %d", pop.name, pop.connections)
		}
	case what < 35:
		for n := rapid.IntRange(1, 8).Draw(t, "closes"); n > 0 && pop.close(); n-- {
			s.logf("%s closes, has %d", pop.name, pop.connections)
		}
	case what == 35:
		s.logf("%s dies", pop.name)
		s.kill(pop)
	case what < 38:
		pop.alive = map[string]uint64{}
		all := s.aliveFor(&testPOP{})
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if name != pop.name && rapid.Bool().Draw(t, name+" is heard") {
				pop.alive[name] = all[name]
			}
		}
		s.logf("%s hears %v", pop.name, pop.alive)
	case what == 38:
		pop.alive = nil
	case what == 39 && pop.connections == 0:
		s.logf("%s replaces the backend", pop.name)
		pop.testSlots = &testSlots{}
	default:
		s.now = s.now.Add(Lease)
	}
}

// deliverOrLose delivers one random message, once or more often, or drops it.
func (s *simulation) deliverOrLose(t *rapid.T) {
	i := rapid.IntRange(0, min(len(s.inFlight)-1, 30)).Draw(t, "letter")
	l := s.inFlight[i]
	fate := rapid.IntRange(0, 9).Draw(t, "fate")
	if fate > 0 {
		s.inFlight = slices.Delete(s.inFlight, i, i+1)
	}
	if fate < 8 {
		s.logf("%s -> %s: %+v %+v", l.from, l.To, l.Claim, l.Grant)
		s.deliver(l)
	}
}

// deliverAll delivers all messages under way, in order, but not the answers to them.
func (s *simulation) deliverAll() {
	now := s.inFlight
	s.inFlight = nil
	for _, l := range now {
		s.deliver(l)
	}
}
