package escrow

import (
	"slices"
	"testing"
	"time"
)

// openUpTo makes a POP request rights and open n connections. It returns how many it has opened.
func (s *simulation) openUpTo(pop *testPOP, n int64) (opened int64) {
	for range 20 {
		for opened < n && pop.open() {
			opened++
		}
		pop.waiting = n - opened
		s.runFor(250 * time.Millisecond)
	}
	pop.waiting = 0
	s.runFor(time.Second)
	return opened
}

func (s *simulation) home(t *testing.T) *testPOP {
	t.Helper()
	homes := s.grantingPOPs()
	if len(homes) != 1 {
		t.Fatalf("homes: %v\n%s", homes, s.state())
	}
	return s.pop(homes[0])
}

// other returns a POP that is not among the given ones.
func (s *simulation) other(not ...*testPOP) *testPOP {
	for _, pop := range s.pops {
		taken := false
		for _, o := range not {
			taken = taken || pop == o
		}
		if !taken {
			return pop
		}
	}
	return nil
}

// TestAllForOne: while nothing fails, any POP can get all rights at once.
func TestAllForOne(t *testing.T) {
	s := newSimulation(3, 100)
	s.runFor(time.Second)
	home := s.home(t)
	a, b := s.other(home), s.other(home, s.other(home))
	s.expect(t, "a", s.openUpTo(a, 200), 100)
	s.expect(t, "b, when a has all", s.openUpTo(b, 1), 0)
	for range 30 {
		a.close()
	}
	s.expect(t, "b, when a has closed 30", s.openUpTo(b, 100), 30)
}

// TestBackendReplaced: if a backend is deleted and added again, no right is lost, although its
// connections are counted anew.
func TestBackendReplaced(t *testing.T) {
	s := newSimulation(3, 10)
	s.runFor(time.Second)
	for _, pop := range s.pops {
		pop.spareTarget = 3
	}
	s.runFor(time.Second)
	for _, pop := range s.pops {
		pop.testSlots = &testSlots{}
		pop.spareTarget = 0
	}
	s.runFor(time.Second)
	s.expect(t, "connections afterwards", s.openUpTo(s.pops[0], 20), 10)
}

// TestHomeDies: the other POPs keep their rights. After a Lease most of them choose another home,
// which grants all rights except those that the dead one may have.
func TestHomeDies(t *testing.T) {
	s := newSimulation(5, 100)
	s.runFor(5 * time.Second)
	home := s.home(t)
	a := s.other(home)
	s.openUpTo(home, 20)
	s.openUpTo(a, 10)
	s.kill(home)
	s.runFor(Lease / 2)
	if n := s.grantingPOPs(); len(n) != 0 {
		t.Errorf("%v grants before it has waited", n)
	}
	s.runFor(Lease)
	got := s.openUpTo(a, 100)
	if got < 60 || got > 70 {
		t.Errorf("a got %d more; 100 less its 10, the 20 of the dead home and what that had in reserve\n%s", got, s.state())
	}
	s.checkLimit(t)
	s.start(home)
	s.runFor(time.Second)
	s.expect(t, "after the dead one has restarted", s.openUpTo(a, 100), 90-got)
}

// TestForgotten: the rights of a dead POP are free again once it is in no roster any more.
func TestForgotten(t *testing.T) {
	s := newSimulation(3, 100)
	s.runFor(5 * time.Second)
	home := s.home(t)
	a := s.other(home)
	s.openUpTo(a, 70)
	s.kill(a)
	s.runFor(3 * Lease)
	b := s.other(home, a)
	if got := s.openUpTo(b, 100); got > 30 {
		t.Errorf("%d rights of a POP that is dead, for all that is known", got)
	}
	s.forget(a)
	s.runFor(2 * Lease)
	s.openUpTo(b, 100)
	s.expect(t, "after it was forgotten", b.connections, 100)
}

// TestHomeThatNeverMetASilentPOP: that POP has joined, got rights and fallen silent while the next home was cut off.
func TestHomeThatNeverMetASilentPOP(t *testing.T) {
	s := newSimulation(3, 100)
	s.runFor(5 * time.Second)
	silent := s.home(t)
	s.openUpTo(silent, 70)
	s.kill(silent)
	s.runFor(250 * time.Millisecond)
	next := s.pops[slices.IndexFunc(s.pops, func(p *testPOP) bool { return p != silent && p.rights.backends[testBackend].home != nil })]
	next.roster = []string{s.other(silent, next).name}
	s.tick(next)
	next.rights.backends[testBackend].becomeCandidate(s.now) // a term in which it has not had that POP in its roster
	s.runFor(4 * Lease)
	if got := s.openUpTo(next, 100); got == 0 || got > 30 {
		t.Errorf("%d rights, but the silent POP may have 70 of 100\n%s", got, s.state())
	}
	s.forget(silent)
	s.runFor(2 * Lease)
	s.openUpTo(next, 100)
	s.expect(t, "after it was forgotten", next.connections, 100)
}

// TestLedgerOfReplacedVoters: a POP returns with an old ledger. The other voters of that have been replaced, and one of
// the successors is silent.
func TestLedgerOfReplacedVoters(t *testing.T) {
	s := newSimulation(3, 100)
	s.runFor(5 * time.Second)
	returning := s.other(s.home(t))
	for _, pop := range s.pops {
		if pop != returning {
			s.kill(pop)
		}
	}
	returning.roster = []string{"successor"}
	s.runFor(4 * Lease)
	if n := s.grantingPOPs(); len(n) != 0 {
		t.Errorf("%v grants without knowing the rights of the successor\n%s", n, s.state())
	}
	returning.roster = nil
	s.runFor(2 * Lease)
	s.expect(t, "after the successor was forgotten", s.openUpTo(returning, 100), 100)
}

// runWithout simulates a time in which alone and the other POPs cannot reach each other. POPs with
// waiting clients open what they can.
func (s *simulation) runWithout(t *testing.T, alone *testPOP, duration time.Duration) {
	t.Helper()
	for end := s.now.Add(duration); s.now.Before(end); s.now = s.now.Add(250 * time.Millisecond) {
		for _, pop := range s.pops {
			pop.alive = map[string]uint64{}
			for _, o := range s.pops {
				if o != pop && o.rights != nil && pop != alone && o != alone {
					pop.alive[o.name] = o.incarnation
				}
			}
			s.tick(pop)
		}
		for len(s.inFlight) > 0 {
			l := s.inFlight[0]
			s.inFlight = s.inFlight[1:]
			if (l.from == alone.name) == (l.To == alone.name) {
				s.deliver(l)
			}
		}
		for _, pop := range s.pops {
			for pop.waiting > 0 && pop.open() {
			}
		}
		s.checkLimit(t)
	}
}

// TestMinority: a POP that is cut off keeps its rights and gets few more, even if it is the home.
// The others choose another home.
func TestMinority(t *testing.T) {
	s := newSimulation(5, 100)
	s.runFor(5 * time.Second)
	home := s.home(t)
	s.openUpTo(home, 20)
	home.waiting = 100
	s.runWithout(t, home, 5*time.Second)
	if home.connections < 20 || home.connections > 30 {
		t.Errorf("the home alone has %d connections, want its 20 and a small reserve", home.connections)
	}
	before := home.connections
	for range 5 {
		home.close()
		s.runWithout(t, home, 250*time.Millisecond)
	}
	s.expect(t, "with what it gave back itself, the home alone", home.connections, before)
	s.runWithout(t, home, 2*Lease)
	a := s.other(home)
	a.waiting = 100
	s.runWithout(t, home, Lease)
	if a.connections < 60 {
		t.Errorf("most of the mesh has %d connections, want the rest\n%s", a.connections, s.state())
	}
}

// TestLoweredLimit: a lower limit closes no connections, and none opens until their number is below
// it, not even in place of one that has ended.
func TestLoweredLimit(t *testing.T) {
	s := newSimulation(3, 100)
	s.runFor(5 * time.Second)
	a, b := s.pops[0], s.pops[1]
	s.openUpTo(a, 60)
	s.openUpTo(b, 30)
	s.limit = 90
	for _, pop := range s.pops { // not at the same time
		pop.limit = 50
		s.runFor(time.Second)
	}
	for range 40 {
		a.close()
		s.runFor(250 * time.Millisecond)
		if before, _ := s.sums(); before >= 50 && (s.openUpTo(a, 1) > 0 || s.openUpTo(b, 1) > 0) {
			t.Fatalf("opened with %d of 50\n%s", before, s.state())
		}
	}
	s.limit = 50
	s.checkLimit(t)
	for range 10 {
		b.close()
	}
	s.runFor(time.Second)
	s.openUpTo(s.pops[2], 100)
	sum, _ := s.sums()
	s.expect(t, "all", sum, 50)
}

// TestFromBefore: connections that a POP opened before there was a limit count too.
func TestFromBefore(t *testing.T) {
	s := newSimulation(3, 100)
	for range 80 {
		s.pops[1].openWithoutRight()
	}
	s.runFor(5 * time.Second)
	s.expect(t, "beside 80 from before", s.openUpTo(s.pops[0], 100), 20)
	for range 50 {
		s.pops[1].close()
	}
	s.runFor(time.Second)
	s.expect(t, "when 50 of them have ended", s.openUpTo(s.pops[0], 100), 50)
}

// TestAmnesia: voters that have restarted have lost their copy of the ledger. They are no majority
// as long as the home may still grant rights.
func TestAmnesia(t *testing.T) {
	s := newSimulation(3, 100)
	s.runFor(5 * time.Second)
	home := s.home(t)
	s.openUpTo(home, 90)
	for _, pop := range s.pops {
		if pop != home {
			s.kill(pop)
			s.start(pop)
			pop.waiting = 100
		}
	}
	s.runWithout(t, home, 5*Lease)
	s.expect(t, "the home", home.connections, 90)
	for _, pop := range s.pops {
		pop.alive = nil
	}
	s.runFor(Lease)
	sum, _ := s.sums()
	for _, pop := range s.pops {
		if pop != home {
			sum += s.openUpTo(pop, 100)
		}
	}
	s.expect(t, "all, when they hear each other again", sum, 100)
}

// TestBornAgainWithTheOldHome: a POP that followed a new home and has restarted gets no rights from
// the old home, which does not know that it was replaced.
func TestBornAgainWithTheOldHome(t *testing.T) {
	s := newSimulation(3, 100)
	s.runFor(5 * time.Second)
	home := s.home(t)
	s.openUpTo(home, 20)
	home.waiting = 100
	s.runWithout(t, home, 3*Lease)
	homes := s.grantingPOPs()
	if len(homes) != 2 {
		t.Fatalf("homes: %v, want the old one and a new one\n%s", homes, s.state())
	}
	newer := s.pop(homes[0])
	if newer == home {
		newer = s.pop(homes[1])
	}
	newer.waiting = 100
	s.runWithout(t, home, Lease)
	again := s.other(home, newer)
	s.kill(again)
	s.start(again)
	s.runWithout(t, home, Lease) // the new home learns that it has restarted
	s.kill(again)
	s.start(again)
	again.waiting = 100
	s.runWithout(t, newer, Lease) // now it can reach only the old home
}
