package monitor

import (
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/mesh"
)

var (
	byWay        = mesh.NewIndex(func(b *mesh.Backend) string { return b.Through })
	spreading    = mesh.NewCondition(mesh.Spreads)
	notSpreading = mesh.NewCondition(func(b *mesh.Backend) bool { return !mesh.Spreads(b) })
)

// updateUnreachable finds the backends that only another POP reaches while that POP does not
// answer. It returns those for which that has changed.
func (m *Monitor) updateUnreachable(now time.Time) (changed []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	unreachable := map[string]health.Verdict{}
	whyByWay := map[string]string{} // thousands of backends can share a way
	doubtful := slices.Collect(m.remote.Where(spreading).All())
	for _, way := range m.remote.Keys(byWay) {
		whyByWay[way] = m.whyUnreachableLocked(way)
		if whyByWay[way] != "" {
			doubtful = slices.AppendSeq(doubtful, m.remote.Where(notSpreading).Lookup(byWay, way))
		}
	}
	for _, b := range doubtful {
		why := whyByWay[b.Through]
		if why != "" && m.mayYetAnswerLocked(b.Through, now) && b.Checks != mesh.ChecksPrimary {
			continue // a primary may have been replaced, so its clients wait for a verdict
		}
		if why == "" && mesh.Spreads(b) && b.Healthy {
			why = b.Through + " reports no address of " + b.Host
		}
		if why == "" {
			continue
		}
		verdict, already := m.unreachable[b.ID]
		if !already || verdict.Why != why {
			verdict = health.Verdict{POP: m.self.Node, Since: now, Why: why}
			changed = append(changed, b.ID)
		}
		unreachable[b.ID] = verdict
	}
	for id := range m.unreachable {
		if _, still := unreachable[id]; !still {
			changed = append(changed, id)
		}
	}
	m.unreachable = unreachable
	return changed
}

// whyUnreachableLocked returns why the backends behind a POP or region count as down, or "".
func (m *Monitor) whyUnreachableLocked(through string) string {
	answers := slices.ContainsFunc(m.checkers, func(p mesh.POP) bool { return mesh.Reaches(through, p.Node, p.Region) })
	switch {
	case mesh.ReachIsRegion(through) && (!answers || len(m.pops.POPs().Serving(through)) == 0):
		return "no POP of " + through + " answers, and no other POP reaches this backend"
	case !answers:
		return "POP " + through + " does not answer, and no other POP reaches this backend"
	}
	return ""
}

// mayYetAnswerLocked reports whether this process is too new to judge the silence of a POP or region.
func (m *Monitor) mayYetAnswerLocked(through string, now time.Time) bool {
	return now.Before(m.answersDue) && !slices.Contains(m.silentBefore, through)
}

// awaitsPrimary reports whether b can be a primary, and is behind a POP or region that may yet answer.
func (m *Monitor) awaitsPrimary(b *mesh.Backend, now time.Time) bool {
	if b.Through == "" || b.Checks != mesh.ChecksPrimary {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	_, unreachable := m.unreachable[b.ID]
	return unreachable && m.mayYetAnswerLocked(b.Through, now)
}

// SilentWays returns the values of Backend.Through that are known not to answer, for InheritSilentWays.
func (m *Monitor) SilentWays(now time.Time) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	ways := map[string]bool{}
	for b := range m.remote.All() {
		ways[b.Through] = true
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(ways)), func(way string) bool {
		return m.whyUnreachableLocked(way) == "" || m.mayYetAnswerLocked(way, now)
	})
}

// InheritSilentWays keeps the backends down whose POP or region did not answer the previous process. Call it before Run.
func (m *Monitor) InheritSilentWays(ways []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.silentBefore = ways
}

// SetStopping is called when this POP begins to stop. The backends that only it reaches then count as
// down, so that new clients of other POPs go elsewhere if they can. Those that cannot are still served.
func (m *Monitor) SetStopping() {
	m.mu.Lock()
	m.stoppingAt = time.Now()
	m.mu.Unlock()
	m.Signal()
}

// addStoppingLocked adds these backends to the POP's own verdicts if there are other POPs.
func (m *Monitor) addStoppingLocked() {
	if m.stoppingAt.IsZero() || len(m.members) == 0 {
		return
	}
	for b := range m.router.Snapshot().Backends.Where(behindThisPOP).All() {
		switch _, isChecked := m.own.all[b.ID]; {
		case b.Checks == mesh.ChecksPrimary: // no other backend can replace a primary
		case mesh.ReachIsOnePOP(b.At):
			m.own.added[b.ID] = health.Verdict{Since: m.stoppingAt, Why: "POP " + m.self.Node + " is stopping, and no other POP reaches this backend"}
		case isChecked: // so the "up" of another POP of the region wins
			m.own.added[b.ID] = health.Verdict{Since: m.stoppingAt, Why: "POP " + m.self.Node + " is stopping"}
		}
	}
}

var behindThisPOP = mesh.NewCondition(func(b *mesh.Backend) bool { return b.At != "" && b.Through == "" })
