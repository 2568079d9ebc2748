package monitor

import (
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/health"
)

// MergeRemote merges the verdicts that another POP reported.
func (m *Monitor) MergeRemote(peer string, l gossip.Load, now time.Time) {
	at := now.Add(-l.Age)
	r := health.Report{
		POP: peer, Incarnation: l.Life, Seq: l.Seq, At: at, Whole: l.Whole, Gone: l.Unchecked,
		Verdicts: make(map[string]health.Verdict, len(l.Verdicts)),
	}
	for id, verdict := range l.Verdicts {
		r.Verdicts[id] = health.Verdict{Up: verdict.Up, Since: at.Add(-verdict.For), Why: verdict.Why}
	}
	m.mu.Lock()
	changed := m.board.Learn(r, now)
	m.followReplicasLocked(changed, l.Whole, now)
	m.mu.Unlock()
	m.applyVerdicts(changed, now)
	m.checker.Suspect(l.Suspects)
	m.onDoubt(slices.DeleteFunc(slices.Clone(l.Suspects), func(id string) bool { // the peer has its own address for others
		b, ok := m.router.Snapshot().Backend(id)
		return !ok || !m.isWayTo(b)
	}))
}

// LastHeard returns when a POP last sent a report, by this machine's clock. It returns false if the
// POP has sent none.
func (m *Monitor) LastHeard(pop string) (time.Time, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.board.Heard(pop)
}

// Unheard returns the POPs that have been alive since a time, and of which no report has arrived since then.
func (m *Monitor) Unheard(since time.Time) (pops []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.members {
		if at, _ := m.board.Heard(p.Node); at.Before(since) && m.aliveSince[p.Node].Before(since) {
			pops = append(pops, p.Node)
		}
	}
	return pops
}

// RemovePOP removes the verdicts of a POP that has left the mesh.
func (m *Monitor) RemovePOP(pop string, now time.Time) {
	m.mu.Lock()
	changed := m.board.Forget(pop)
	m.mu.Unlock()
	m.applyVerdicts(changed, now)
}

// AddChanges adds to a load report, which all other POPs get: the verdicts that changed since its last
// call, the backends that this POP no longer checks, and those that other POPs should check at once.
func (m *Monitor) AddChanges(l *gossip.Load, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l.Suspects = slices.Sorted(maps.Keys(m.suspects))
	clear(m.suspects)
	m.own.addChanges(l, now)
}

// AddAll adds all of this POP's verdicts to a load report, which one other POP gets.
func (m *Monitor) AddAll(l *gossip.Load, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.own.addAll(l, now)
}
