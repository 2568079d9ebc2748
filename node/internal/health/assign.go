package health

import (
	"cmp"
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

// assignChecks determines which backends this POP has to check. It does nothing if
// neither the snapshot nor the POPs have changed.
func (m *Monitor) assignChecks(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	snap := m.router.Snapshot()
	pops := []mesh.POP{m.self}
	for _, p := range m.members {
		if m.board.Fresh(p.Node, checkerTimeout, now) {
			pops = append(pops, p)
		}
	}
	moves := len(m.movedAt)
	maps.DeleteFunc(m.movedAt, func(id string, at time.Time) bool { // verdicts name no address, so only time can tell
		b, ok := snap.Backend(id)
		return now.Sub(at) > health.Lease || ok && b.Through != "" && now.Sub(at) > maxSilence
	})
	if len(m.movedAt) == moves && snap == m.assignedFrom && slices.Equal(pops, m.checkers) {
		return
	}
	before := m.assignedFrom
	m.assignedFrom, m.checkers, m.withPolicy = snap, pops, nil
	assignment := health.NewDuty(pops)
	var targets []checker.Target
	for i := range snap.Backends {
		b := &snap.Backends[i]
		if b.Checks != "" && hasMoved(b, before) {
			m.movedAt[b.ID] = now
		}
		check := m.checkOfLocked(b)
		if check.Kind == mesh.CheckOff || !b.Healthy || b.Deleted {
			continue // the operator's setting has priority over checks
		}
		_, moved := m.movedAt[b.ID] // then each POP checks the address that it has
		if b.Through != "" || b.At == "" && !moved && !slices.Contains(assignment.Checkers(b.ID, b.Region, snap.Positions[b.Region]), m.self.Node) {
			continue
		}
		target := m.targetLocked(snap, b)
		target.Start = m.startStateLocked(b, before, now)
		targets = append(targets, target)
		if b.Checks != "" {
			m.withPolicy = append(m.withPolicy, b)
		}
	}
	m.checker.Assign(targets)
}

// targetLocked returns how a backend is checked.
func (m *Monitor) targetLocked(snap *mesh.Snapshot, b *mesh.Backend) checker.Target {
	target := checker.Target{ID: b.ID, Addr: b.Addr, Check: m.checkOfLocked(b), Proxy: b.ProxyOut}
	if !target.Check.IsHTTP() {
		return target
	}
	var serviceHost string // the name by which clients reach the backend
	if s, ok := snap.BackendService(b.App); ok && s.HTTP != "" {
		serviceHost, target.H2C, target.HTTPS = s.Host(), s.HTTP == mesh.H2C, s.Mode.TLS()
	} else if ok && s.Mode == mesh.TLSPassthrough && target.Check.Kind == mesh.CheckHTTPS {
		serviceHost = s.Host()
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
	return m.defaultCheck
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
