package monitor

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// statusLocked returns the state of a backend for the router. A backend with a check policy has no verdict while
// its POP does not answer. It is not down, which would end connections that still work, as during an upgrade.
func (m *Monitor) statusLocked(id string) route.HealthStatus {
	if _, unreachable := m.unreachable[id]; unreachable && m.hasPolicy(id) {
		return route.HealthStatus{Backend: id, Unknown: true}
	}
	return route.HealthStatus{Backend: id, Down: m.downLocked(id), Unknown: len(m.verdictsLocked(id)) == 0}
}

// maxSilence is the time after which a POP's verdict may be outdated. It allows for one lost report of an idle POP.
const maxSilence = 2500 * time.Millisecond

// currentVerdictsLocked returns the verdicts of checks that count. For a backend with a check policy it leaves out
// those that may be about a former address, and the "up" of a POP that was silent while another reported "down".
func (m *Monitor) currentVerdictsLocked(id string) []health.Verdict {
	b, ok := m.router.Snapshot().Backend(id)
	all := m.board.Verdicts(id)
	if !ok || b.Checks == "" {
		return all
	}
	if m.mayDifferLocked(b) || hasMoved(b, m.assignedFrom) {
		if own, ok := m.own.all[id]; ok && !hasMoved(b, m.assignedFrom) && !own.Since.Before(m.movedAt[id]) {
			own.POP = m.self.Node
			return []health.Verdict{own}
		}
		return nil
	}
	return slices.DeleteFunc(slices.Clone(all), func(v health.Verdict) bool {
		heard, _ := m.board.Heard(v.POP)
		saidDownLater := func(o health.Verdict) bool { return !o.Up && m.board.Fresh(o.POP, 0, heard.Add(maxSilence)) }
		return v.Up && slices.ContainsFunc(all, saidDownLater)
	})
}

// mayDifferLocked reports whether other POPs may check something else for a backend with a check policy: it has just
// moved, or each POP resolves its host name. A verdict does not name the address, so
// each POP then follows its own.
func (m *Monitor) mayDifferLocked(b *mesh.Backend) bool {
	_, moved := m.movedAt[b.ID]
	dependsOnPOP := b.Host != "" && b.Row == "" // the id of a replica names its address
	isOneOfSeveral := b.Through == "" && !mesh.ReachIsOnePOP(b.At)
	needsOwnCheck := b.Checks != "" && dependsOnPOP && isOneOfSeveral
	return moved || needsOwnCheck
}

// hasMoved reports whether the snapshot before, which may be nil, has the backend with another address, or another way to it.
func hasMoved(b *mesh.Backend, before *mesh.Snapshot) bool {
	if before == nil {
		return false
	}
	old, ok := before.Backend(b.ID)
	return ok && mesh.ServersDiffer(old, b)
}

// outdated returns the backends with a check policy whose state differs from the one that the router has.
func (m *Monitor) outdated() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.judged, func(id string, _ route.HealthStatus) bool { return !m.hasPolicy(id) })
	return slices.DeleteFunc(slices.Collect(maps.Keys(m.judged)), func(id string) bool { return m.statusLocked(id) == m.judged[id] })
}

func (m *Monitor) hasPolicy(id string) bool {
	b, ok := m.router.Snapshot().Backend(id)
	return ok && b.Checks != ""
}

// startStateLocked returns the state from which this POP's checks of a backend continue. before is the snapshot
// of the last assignment, or nil.
func (m *Monitor) startStateLocked(b *mesh.Backend, before *mesh.Snapshot, now time.Time) health.State {
	if b.Checks != "" && before == nil && slices.Contains(m.router.Passing(), b.ID) { // see Inherit
		return health.State{Known: true, Up: true, Since: now}
	}
	if b.Checks != "" && before != nil {
		if old, ok := before.Backend(b.ID); ok && (b.Endpoint() != old.Endpoint() || m.checkOfLocked(old) != m.checkOfLocked(b)) {
			return health.State{} // the verdicts may be about another server or check; checks that already run here go on
		}
	}
	return m.knownStateLocked(b.ID, now)
}

// confirm checks those of these backends at once that have a check policy and pass here. Their verdicts have
// changed, and a former primary keeps its clients until its last checker has noticed.
func (m *Monitor) confirm(ids []string) {
	m.checker.Suspect(slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return !m.hasPolicy(id) }))
}

// checkAwaited checks the backends at once for whose verdicts clients wait: those with a check policy that have
// none, and all of an app that has no primary or several.
func (m *Monitor) checkAwaited() {
	var ids []string
	for _, b := range m.withPolicy {
		if m.Verdicts(b.ID) == nil || b.Checks == mesh.ChecksPrimary && m.router.Primary(b.App) == "" {
			ids = append(ids, b.ID)
		}
	}
	if ids != nil {
		loops.KeepActive() // a POP without connections would look and report only once a second
		m.checker.Hurry(ids)
	}
}

// Inherit lets the backends serve that passed their checks in the process before this one, until they have a
// verdict. Call it after the first snapshot and before Run.
func (m *Monitor) Inherit(passing []string, now time.Time) {
	var list []route.HealthStatus
	for _, id := range passing {
		list = append(list, route.HealthStatus{Backend: id})
	}
	m.router.Judge(list, now)
}

// CheckNow makes one check of a backend from this POP. The result is no verdict. It returns nil if the backend
// passes, has no check, or can only be reached by another POP.
func (m *Monitor) CheckNow(ctx context.Context, b *mesh.Backend) error {
	return m.checkNow(ctx, b, m.checkOf(b))
}

// CheckOrConnect is like CheckNow, but a backend without a check must accept a connection. So must one whose check
// goes to another port, where another process may respond.
func (m *Monitor) CheckOrConnect(ctx context.Context, b *mesh.Backend) error {
	check := m.effectiveCheck(b)
	if err := m.checkNow(ctx, b, check); err != nil || check.Port == 0 {
		return err
	}
	return m.checkNow(ctx, b, probeCheck)
}

// effectiveCheck returns the check of a backend, or one that only connects if it has none.
func (m *Monitor) effectiveCheck(b *mesh.Backend) mesh.Check {
	if check := m.checkOf(b); check.Kind != mesh.CheckOff {
		return check
	}
	return probeCheck
}

func (m *Monitor) checkNow(ctx context.Context, b *mesh.Backend, check mesh.Check) error {
	target := Target(m.router.Snapshot(), b, check)
	if target.Check.Kind == mesh.CheckOff || b.Through != "" {
		return nil
	}
	if m.isBusy(b.ID) && len(m.Verdicts(b.ID)) == 0 { // a worker can get a job while it still loads
		return errBusyUnchecked
	}
	return m.checkOnce(ctx, target)
}

// Passes reports whether a backend passes one check from this POP. Without a check, it must accept a connection.
func (m *Monitor) Passes(ctx context.Context, b *mesh.Backend) bool {
	return m.checkOnce(ctx, Target(m.router.Snapshot(), b, m.effectiveCheck(b))) == nil
}

// Fall returns how many calls of Passes in a row must fail before this POP gives up the address of a backend. It
// returns 0 if there is no reason to call it. inDoubt means that the onDoubt of UseNames has named the backend.
func (m *Monitor) Fall(b *mesh.Backend, inDoubt bool) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	check := m.checkOfLocked(b)
	own, known := m.own.all[b.ID]
	switch {
	case known && !own.Up:
		return 1
	case known: // its checks apply fall and the grace of a primary
		return 0
	case b.Checks != "" && slices.Contains(m.router.Passing(), b.ID): // see Inherit
		return 0
	case b.Checks != "" && check.Kind != mesh.CheckOff, m.downLocked(b.ID):
		return 1
	case inDoubt:
		return max(check.Fall, 1)
	}
	return 0
}
