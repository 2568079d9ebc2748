package monitor

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/internal/sorted"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// mergeLocal merges this POP's own verdicts if they may have changed, and removes
// verdicts of POPs whose lease has ended. It returns the backends whose state changed.
func (m *Monitor) mergeLocal(now time.Time) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.seq++
	r := health.Report{POP: m.self.Node, IsOwn: true, Incarnation: m.incarnation, Seq: m.seq, At: now}
	if m.mustMerge || !m.stoppingAt.IsZero() {
		m.mustMerge, r.Verdicts = false, map[string]health.Verdict{}
		for _, id := range m.updateOwnLocked(now) {
			if verdict, exists := m.own.all[id]; exists {
				r.Verdicts[id] = verdict
			} else {
				r.Gone = append(r.Gone, id)
			}
		}
	}
	return append(m.board.Learn(r, now), m.board.Expire(now)...)
}

// updateOwnLocked makes this POP's verdicts follow its checks. It returns the backends whose verdicts may have changed.
func (m *Monitor) updateOwnLocked(now time.Time) (ids []string) {
	before := m.own.added
	ids = slices.AppendSeq(m.checker.TakeChanges(), maps.Keys(before))
	for _, id := range ids {
		if s := m.checker.State(id); s.Known {
			m.own.set(id, health.Verdict{Up: s.Up, Since: s.Since, Why: s.Why})
		} else {
			m.own.remove(id)
		}
	}
	m.own.added = map[string]health.Verdict{}
	m.addUnresolvedLocked(before, now)
	m.addStoppingLocked()
	for id, verdict := range m.own.added {
		m.own.set(id, verdict)
		ids = append(ids, id)
	}
	return ids
}

// applyVerdicts passes the current verdicts of these backends to the router and to the
// event feed.
func (m *Monitor) applyVerdicts(ids []string, now time.Time) {
	m.noteChangedResults(ids)
	m.updateRouter(ids, now)
	m.publish(ids, now)
	m.confirm(ids)
	m.onDoubt(ids)
}

// updateRouter tells the router whether these backends are down.
func (m *Monitor) updateRouter(ids []string, now time.Time) {
	if len(ids) == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock() // hold the lock until the router has it, so that updates stay in order
	list := make([]route.HealthStatus, len(ids))
	for i, id := range ids {
		list[i] = m.statusLocked(id)
		if m.hasPolicy(id) {
			m.judged[id] = list[i]
		}
	}
	m.router.Judge(list, now)
}

// publish sends the current state of these backends to the event feed.
func (m *Monitor) publish(ids []string, now time.Time) {
	if len(ids) == 0 {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	snap := m.router.Snapshot()
	states := make([]api.HealthState, len(ids))
	for i, id := range ids {
		states[i] = api.HealthState{ID: id, Down: m.downLocked(id), Checks: apiVerdicts(m.verdictsLocked(id))}
		if b, known := snap.Backend(id); known {
			states[i].App = b.App
		} else if _, _, isReplica := mesh.ParseReplicaID(id); isReplica {
			states[i].Checks = nil // its verdict precedes it, and watchers should get one event with both
		}
	}
	m.feed.UpdateHealth(states, now)
}

// Verdicts returns the verdicts of all POPs about a backend, for the API. It returns nil if m is nil,
// as in a command without a daemon.
func (m *Monitor) Verdicts(id string) []api.Verdict {
	if m == nil {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return apiVerdicts(m.verdictsLocked(id))
}

func apiVerdicts(verdicts []health.Verdict) (list []api.Verdict) {
	for _, v := range verdicts {
		list = append(list, api.Verdict{POP: v.POP, Up: v.Up, Since: v.Since.UTC().Truncate(time.Millisecond), Why: v.Why, Kind: kindOf(v.Why)})
	}
	return list
}

// kindOf returns the kind of a verdict. The format of load reports has no field for it, so these beginnings are
// a part of the protocol. Only this function reads them.
func kindOf(why string) api.VerdictKind {
	switch {
	case strings.HasPrefix(why, "status "):
		return api.VerdictStatus
	case strings.HasPrefix(why, "no answer"):
		return api.VerdictTimeout
	case strings.HasPrefix(why, "response lacks"):
		return api.VerdictMismatch
	}
	return ""
}

// CheckResults returns the verdicts that follow from checks, of all POPs, as rows of backend_health. It takes time only
// for the backends whose verdicts have changed since its last call.
func (m *Monitor) CheckResults() sorted.Map[*sqlite.Verdict] {
	m.mu.Lock()
	defer m.mu.Unlock()
	changes := map[string]*sqlite.Verdict{}
	for id := range m.changedResults {
		for key := range m.results.WithPrefix(sqlite.Verdict{Backend: id}.Key()) {
			changes[key] = nil
		}
		for _, v := range m.board.Verdicts(id) {
			row := &sqlite.Verdict{POP: v.POP, Backend: id, Up: v.Up, Since: v.Since, Why: v.Why}
			changes[row.Key()] = row
		}
	}
	m.results, m.changedResults = m.results.With(changes), map[string]bool{}
	return m.results
}

// noteChangedResults makes CheckResults read these backends again.
func (m *Monitor) noteChangedResults(ids []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range ids {
		m.changedResults[id] = true
		if m.results.Len() == 0 && len(m.board.Verdicts(id)) == 0 {
			delete(m.changedResults, id) // a POP with a read-only database never calls CheckResults
		}
	}
}

// hasVerdictLocked reports whether a backend has a verdict, even one that does not count at present.
func (m *Monitor) hasVerdictLocked(id string) bool {
	_, unreachable := m.unreachable[id]
	return unreachable || len(m.board.Verdicts(id)) > 0
}

// downLocked reports whether a backend is down.
func (m *Monitor) downLocked(id string) bool {
	verdicts := m.verdictsLocked(id)
	return len(verdicts) > 0 && !slices.ContainsFunc(verdicts, func(v health.Verdict) bool { return v.Up })
}

// verdictsLocked returns the verdicts of all POPs about a backend.
func (m *Monitor) verdictsLocked(id string) []health.Verdict {
	if v, unreachable := m.unreachable[id]; unreachable {
		return []health.Verdict{v}
	}
	return m.currentVerdictsLocked(id)
}
