package route

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/permits"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// upgradedPOP is the first POP of a sharingMesh after an upgrade.
type upgradedPOP struct {
	*sharingMesh
	old     *Router
	oldOpen []Choice
	counted int64 // slots at db that the successor counts for the old process
}

func upgradeWithOldProcess(m *sharingMesh) *upgradedPOP {
	u := &upgradedPOP{sharingMesh: m, old: m.routers[0], oldOpen: m.open[0]}
	m.open[0] = nil
	successor := m.upgradeFirst()
	for _, report := range u.old.Reported(m.now) {
		report.IsInherited = true
		successor.Learn(report, m.now)
	}
	u.old.Retire(m.now)
	u.exchange()
	m.pass(time.Second)
	return u
}

// exchange passes one Ask and its answer.
func (u *upgradedPOP) exchange() {
	successor, ask := u.routers[0], u.old.AskSuccessor(false, u.now)
	held := u.old.own("db") + ask.Unused["db"]
	successor.Slots.Inherit("db", held-u.counted)
	answer := successor.GrantPermits(ask, u.now)
	u.counted = held + answer.Granted["db"]
	u.old.TakePermits(answer, u.now)
}

// pickOld picks for n clients of the old process, and returns how many get a slot.
func (u *upgradedPOP) pickOld(n int) (served int) {
	for range n {
		if c := u.old.Pick(Query{App: "myapp", Waits: true}, nil, u.now, 1); c.Backend != nil {
			u.oldOpen = append(u.oldOpen, c)
			served++
		}
	}
	return served
}

// waitOld lets n clients of the old process wait for a second, and returns how many get a slot.
func (u *upgradedPOP) waitOld(n int) (served int) {
	for range time.Second / reports.UrgentEvery {
		served += u.pickOld(n - served)
		u.exchange()
		u.pass(reports.UrgentEvery)
	}
	return served
}

func TestOldProcessGetsOnlyFreeSlots(t *testing.T) {
	for _, c := range []struct {
		name       string
		limit      int64
		open       [3]int
		kept, more int // further slots of the old process before the first answer, and after it
	}{
		{"other POPs have all slots", 2, [3]int{0, 1, 1}, 0, 0},
		{"it has all slots", 2, [3]int{2, 0, 0}, 0, 0},
		{"fewer slots than POPs", 1, [3]int{}, 0, 1},
		{"idle backend", 30, [3]int{}, 10, 30},
		{"half full", 30, [3]int{5, 10, 0}, 5, 15},
	} {
		prepare := func() *sharingMesh {
			m := newSharingMesh(limitedDB(c.limit))
			m.burst(c.open)
			m.pass(3 * time.Second)
			return m
		}
		m := prepare()
		m.routers[0].Retire(m.now)
		m.pick(0, 50, true)
		if got := len(m.open[0]) - c.open[0]; got != c.kept {
			t.Errorf("%s: %d further slots during the handover, want %d", c.name, got, c.kept)
		}
		u := upgradeWithOldProcess(prepare())
		if atOnce, later := u.pickOld(50), u.waitOld(50); atOnce != 0 || later != c.more {
			t.Errorf("%s: %d slots without a permit and %d with one, want 0 and %d", c.name, atOnce, later, c.more)
		}
	}
}

func TestPermitIsForOneClient(t *testing.T) {
	u := upgradeWithOldProcess(newSharingMesh(limitedDB(1)))
	if u.waitOld(1) != 1 {
		t.Fatal("the client got no permit")
	}
	u.oldOpen[0].Slot.Release(time.Second)
	if u.pickOld(1) != 0 {
		t.Error("the old process has used its slot again")
	}
}

func TestClientOfTheOldProcessComesFirst(t *testing.T) {
	u := upgradeWithOldProcess(newSharingMesh(limitedDB(1)))
	u.burst([3]int{1, 0, 0})
	if u.waitOld(1) != 0 {
		t.Fatal("the old process got the slot of its successor")
	}
	u.closeAll(0)
	if u.pick(0, 1, true); len(u.open[0]) != 0 || u.waitOld(1) != 1 {
		t.Error("the free slot did not go to the client that has waited longer")
	}
}

func TestUnusedPermitReturns(t *testing.T) {
	u := upgradeWithOldProcess(newSharingMesh(limitedDB(3)))
	u.pickOld(1) // and leaves
	u.exchange()
	if u.counted != 1 {
		t.Fatalf("%d permits, want 1", u.counted)
	}
	u.waitOld(0)
	if open := u.burst([3]int{0, 3, 0}); open[1] != 3 {
		t.Errorf("another POP got %d of 3 slots", open[1])
	}
}

func TestOldProcessGoesOnWithoutItsSuccessor(t *testing.T) {
	for name, lose := range map[string]func(u *upgradedPOP){
		"it has ended": func(u *upgradedPOP) { u.old.AskSuccessor(true, u.now) },
		"it is silent": func(u *upgradedPOP) { u.old.AskSuccessor(false, u.now.Add(permits.MaxSilence)) },
	} {
		m := newSharingMesh(limitedDB(30))
		m.burst([3]int{4, 0, 0})
		u := upgradeWithOldProcess(m)
		if lose(u); u.pickOld(50) != 1 {
			t.Errorf("%s: the old process has %d slots, want one more than its 4", name, len(u.oldOpen))
		}
		u.old.AskSuccessor(true, u.now) // its waiting clients have left
		u.exchange()
		u.oldOpen[0].Slot.Release(time.Second)
		if u.pickOld(1) != 0 {
			t.Errorf("%s: the old process keeps its slot although a successor answers again", name)
		}
	}
}

func TestOldProcessSharesABackendThatWasDrainedLater(t *testing.T) {
	u := upgradeWithOldProcess(newSharingMesh(limitedDB(3)))
	drained := limitedDB(3)
	drained.Draining = true
	u.setBackends(0, drained)
	u.pickOld(5)
	u.exchange()
	if u.counted != 1 {
		t.Errorf("%d permits without a claim, want the equal share of 1", u.counted)
	}
	if served := u.waitOld(5); served != 3 {
		t.Errorf("%d of its clients got the only backend that it knows, want 3", served)
	}
}

func TestHandoverKeepsTheSlotsThatTheBackendsPOPCounts(t *testing.T) {
	counted := limitedDB(2)
	counted.At = "0"
	m := newSharingMesh(counted)
	m.routers[0].Retire(m.now)
	if m.pick(0, 5, true); len(m.open[0]) != 2 {
		t.Errorf("%d of 2 slots", len(m.open[0]))
	}
}
