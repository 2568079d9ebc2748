package monitor

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/health"
	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// checkerTimeout is the maximum age of a POP's last report for that POP to get backends to check.
// After that other POPs check its backends, before two of its own check intervals have passed.
const checkerTimeout = 5 * time.Second

// primaryGrace is the checker.Target.Grace of a primary. It is well below the time after which a database's
// manager, such as Patroni, replaces a primary that it does not hear.
const primaryGrace = 10 * time.Second

// assignChecks determines which backends this POP has to check. It looks only at the stale ones, unless the POPs
// or their positions have changed. It returns the backends whose verdicts the router may lack.
func (m *Monitor) assignChecks(now time.Time) (unjudged []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before, snap, pops := m.assignedFrom, m.router.Snapshot(), m.checkersLocked(now)
	m.expireMovesLocked(snap, now)
	samePOPs := slices.Equal(pops, m.checkers)
	if snap == before && samePOPs && len(m.stale) == 0 {
		return nil
	}
	m.assignedFrom, m.checkers = snap, pops
	m.followChangesLocked(before, snap, now)
	m.remote = snap.Backends.Where(mesh.Remote)
	ids := m.stale
	m.stale = nil
	for b := range snap.Backends.Where(alwaysStale).All() {
		ids = append(ids, b.ID)
	}
	affectsAll := !samePOPs || before == nil || before.Self != snap.Self || !maps.Equal(before.Positions, snap.Positions)
	if mostAreStale := len(ids) > snap.Backends.Len()/2; mostAreStale || affectsAll {
		m.checker.Assign(m.targetsLocked(snap.Backends.All(), before, now))
		return slices.AppendSeq(m.board.Backends(), maps.Keys(m.unreachable))
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	m.checker.Reassign(ids, m.targetsLocked(slices.Values(backendsWith(snap, ids)), before, now))
	return slices.DeleteFunc(ids, func(id string) bool { return !m.hasVerdictLocked(id) })
}

// checkersLocked returns the POPs among which the backends are divided.
func (m *Monitor) checkersLocked(now time.Time) []mesh.POP {
	pops := []mesh.POP{m.self}
	for _, p := range m.members {
		if m.board.Fresh(p.Node, checkerTimeout, now) {
			pops = append(pops, p)
		}
	}
	return pops
}

// expireMovesLocked lets the verdicts of other POPs on moved backends count again. Verdicts name no address, so only time can tell.
func (m *Monitor) expireMovesLocked(snap *mesh.Snapshot, now time.Time) {
	for id, at := range m.movedAt {
		limit := health.Lease
		if b, ok := snap.Backend(id); ok && b.Through != "" {
			limit = maxSilence
		}
		if now.Sub(at) > limit {
			delete(m.movedAt, id)
			m.stale = append(m.stale, id)
		}
	}
}

// followChangesLocked marks the backends that differ as stale, and records those that have moved. before may be nil.
func (m *Monitor) followChangesLocked(before, snap *mesh.Snapshot, now time.Time) {
	if before == nil || before == snap {
		return
	}
	m.mustMerge = m.mustMerge || len(before.Left)+len(snap.Left) > 0 // see addUnresolvedLocked
	for b := range snap.Backends.OfApp(appsWithOtherService(before, snap)...) {
		m.stale = append(m.stale, b.ID)
	}
	for old, b := range snap.Backends.Since(before.Backends) {
		m.stale = append(m.stale, cmp.Or(b, old).ID)
		if old == nil || b == nil {
			continue
		}
		if mesh.ServersDiffer(old, b) || b.PHP != old.PHP {
			m.router.Readmit(b.ID) // the failed connects were to another server
			if b.Checks != "" {
				m.movedAt[b.ID] = now
			}
		}
	}
}

// appsWithOtherService returns the apps for which Target may find another service or site than before.
func appsWithOtherService(before, snap *mesh.Snapshot) (apps []string) {
	changed := snap.ServicesSince(before)
	if changed == nil {
		return nil
	}
	hasChanged := func(app string) bool {
		_, found := slices.BinarySearch(changed, app)
		return found
	}
	// An app without a service inherits from the one that names it.
	usesChanged := func(app string) bool { return hasChanged(app) || hasChanged(snap.NamedBy[app]) }
	for app := range snap.Backends.Apps() {
		if usesChanged(app) || usesChanged(snap.SiteOf(app)) {
			apps = append(apps, app)
		}
	}
	return apps
}

// alwaysStale selects the backends for which a comparison is not enough. A name can have gained an address. And
// with a check policy, the router forgets the verdict on a backend that moves, even if it moves back.
var alwaysStale = mesh.NewCondition(func(b *mesh.Backend) bool {
	choosesAddr := b.Host != "" && b.Row == ""
	return choosesAddr || b.Checks != ""
})

// backendsWith returns the backends that have one of these ids.
func backendsWith(snap *mesh.Snapshot, ids []string) (backends []*mesh.Backend) {
	for _, id := range ids {
		if b, ok := snap.Backend(id); ok {
			backends = append(backends, b)
		}
	}
	return backends
}

// targetsLocked returns this POP's checks of these backends. It fills m.withPolicy, so they must include all with a check policy.
func (m *Monitor) targetsLocked(backends iter.Seq[*mesh.Backend], before *mesh.Snapshot, now time.Time) (targets []checker.Target) {
	snap, assignment := m.assignedFrom, health.NewDuty(m.checkers)
	m.withPolicy = nil
	for b := range backends {
		check := m.checkOfLocked(b)
		if check.Kind == mesh.CheckOff && b.Row != "" && b.At != "" { // other POPs learn the address from the verdict
			check = mesh.DefaultCheck
		}
		if check.Kind == mesh.CheckOff || !b.Healthy || b.Deleted {
			continue // the operator's setting has priority over checks
		}
		if b.IsStopped() || b.StartFailure() != "" {
			continue // a verdict would outlast the start
		}
		if !m.isCheckerLocked(b, snap, assignment) {
			continue
		}
		target := Target(snap, b, check)
		target.Start = m.startStateLocked(b, before, now)
		targets = append(targets, target)
		if b.Checks != "" {
			m.withPolicy = append(m.withPolicy, b)
		}
	}
	return targets
}

// isCheckerLocked reports whether this POP has to check a backend.
func (m *Monitor) isCheckerLocked(b *mesh.Backend, snap *mesh.Snapshot, assignment *health.Assignment) bool {
	if b.At != "" {
		return b.Through == ""
	}
	checkers := assignment.Checkers(b.ID, b.Region, snap.Positions[b.Region])
	return slices.Contains(checkers, m.self.Node) || m.mayDifferLocked(b) || m.usesOtherAddrLocked(b, checkers)
}

// isWayTo reports whether other POPs reach a backend through this one.
func (m *Monitor) isWayTo(b *mesh.Backend) bool {
	return mesh.Reaches(b.At, m.self.Node, m.self.Region)
}

// Target returns how a check is made of a backend: with the host name and the PROXY header that clients bring.
func Target(snap *mesh.Snapshot, b *mesh.Backend, check mesh.Check) checker.Target {
	target := checker.Target{ID: b.ID, Addr: b.Addr, Transport: b.Transport, PHP: b.PHP, Check: check, Proxy: b.ProxyOut}
	if b.Transport.IsTLS() {
		s, ok := snap.BackendService(b.App)
		target.H2C, target.Check.Host = ok && s.HTTP == mesh.H2C, cmp.Or(check.Host, b.Endpoint().HostHeader())
	}
	if !check.IsHTTP() && !check.IsGRPC() {
		return target
	}
	if b.Checks == mesh.ChecksPrimary {
		target.Grace = primaryGrace
	}
	var serviceHost string // the name by which clients reach the backend
	if s, ok := snap.BackendService(b.App); ok && s.HTTP != "" {
		serviceHost, target.H2C, target.HTTPS = s.Host(), s.HTTP == mesh.H2C, s.Mode.TLS()
	} else if ok && s.Mode == mesh.TLSPassthrough && (check.Kind == mesh.CheckHTTPS || check.Kind == mesh.CheckGRPCS) {
		serviceHost = s.Host()
	}
	if site := snap.Service(snap.SiteOf(b.App)); serviceHost == "" && site.HTTP != "" { // the target of a route
		serviceHost, target.HTTPS = site.Host(), site.Mode.TLS()
	}
	if s, ok := snap.BackendService(b.App); ok && serviceHost != "" && target.Check.Host == "" {
		target.Names = strings.Join(s.SNI, " ")
	}
	target.Check.Host = cmp.Or(target.Check.Host, serviceHost, b.Host)
	return target
}

// checkOfLocked returns the health check of a backend.
func (m *Monitor) checkOfLocked(b *mesh.Backend) mesh.Check {
	if b.Check != nil {
		return *b.Check
	}
	check := m.defaultCheck
	if b.Files != "" && check.Kind != mesh.CheckOff { // the default is meant for apps: a directory lacks their path and port
		return mesh.Check{Kind: mesh.CheckTCP, Interval: check.Interval, Timeout: check.Timeout, Rise: check.Rise, Fall: check.Fall}
	}
	return check
}

// knownStateLocked returns the state of a backend by the verdicts of all POPs, from which this POP's
// own checks continue.
func (m *Monitor) knownStateLocked(id string, now time.Time) health.State {
	known := m.currentVerdictsLocked(id)
	switch {
	case len(known) == 0:
		return health.State{}
	case m.downLocked(id):
		return health.State{Known: true, Since: known[0].Since, Why: known[0].Why}
	}
	return health.State{Known: true, Up: true, Since: now}
}
