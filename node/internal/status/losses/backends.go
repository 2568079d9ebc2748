package losses

import (
	"cmp"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

const (
	gone route.Exclusion = "gone" // the backend is not in the snapshot, or has another app

	// maxCauseDelay is the longest time between a change and a loss that it causes.
	maxCauseDelay = 2 * time.Minute
	// maxLossAge is the time after which a CapacityMonitor has forgotten a loss.
	maxLossAge = time.Hour + maxCauseDelay
	// verdictDelay is the time for the first check after a change, and for the report of the result.
	verdictDelay = 3 * time.Second
	// recheckPause is the time between two checks of a backend that has begun to fail.
	recheckPause = 500 * time.Millisecond
)

type backendKey struct {
	app, id string
	row     string // its key in the history; differs from id for a replica
}

func keyOf(row *mesh.Backend) backendKey { return backendKey{row.App, row.ID, cmp.Or(row.Row, row.ID)} }

// backend is a backend that serves, or has served until recently.
type backend struct {
	backendKey

	setup    setup
	worked   *setup    // the last one that is known to work; nil before the first change
	edits    int       // changes of setup since then
	editedAt time.Time // of the last one before the loss

	why    route.Exclusion // Included while it serves; Down for every failure of checks and connections
	lostAt time.Time
	others int // the most backends that have served the app without it, see countOthers

	searches int              // in the history, without a result
	cause    []history.Change // without their rows; undoing them brings the backend back
}

// setup has the settings with which checks of a working backend, or connections to it, can fail.
type setup struct {
	endpoint mesh.Endpoint
	proxy    mesh.ProxyVersion
	check    mesh.Check
}

func setupOf(b *mesh.Backend) setup {
	check := mesh.DefaultCheck
	if b.Check != nil {
		check = *b.Check
	}
	check.Interval, check.Rise = 0, 0
	return setup{b.Endpoint(), b.ProxyOut, check}
}

// track updates m.serving, m.edited and m.lost. It reads only the backends whose rows or exclusions have changed, and returns
// the number of serving backends of their apps.
func (m *Monitor) track(snap *mesh.Snapshot, now time.Time) (changed map[string]int) {
	before, after := m.tracked, side{snap.Backends, m.router.Exclusions(now)}
	m.tracked, changed = after, map[string]int{}
	for id := range after.changesSince(before) {
		old, row := before.backends.Get(id), after.backends.Get(id)
		if old != nil && (row == nil || keyOf(row) != keyOf(old)) {
			m.update(old, nil, before.exclusion(old), gone, now)
			changed[old.App] = 0
			old = nil
		}
		if row != nil {
			m.update(old, row, before.exclusion(old), after.exclusion(row), now)
			changed[row.App] = 0
		}
	}
	for app := range changed {
		changed[app] = m.serving[app]
		if changed[app] == 0 {
			delete(m.serving, app)
		}
	}
	m.updateLost(snap, now)
	return changed
}

// side is the state of the backends at one check.
type side struct {
	backends   mesh.Backends
	exclusions map[string]route.Exclusion
}

// changesSince returns the ids of the backends that differ from an earlier check.
func (s side) changesSince(before side) map[string]bool {
	ids := map[string]bool{}
	for old, row := range s.backends.Since(before.backends) {
		ids[cmp.Or(row, old).ID] = true
	}
	for _, exclusions := range []map[string]route.Exclusion{before.exclusions, s.exclusions} {
		for id := range exclusions {
			if before.exclusions[id] != s.exclusions[id] {
				ids[id] = true
			}
		}
	}
	return ids
}

// exclusion returns why a backend, which may be nil, does not serve.
func (s side) exclusion(row *mesh.Backend) route.Exclusion {
	if row == nil {
		return gone
	}
	switch why := cmp.Or(route.Excluded(row, 0), s.exclusions[row.ID]); why {
	case route.Full, route.Asleep, route.Starting:
		return route.Included
	case route.Ejected, route.HangsUp, route.PossibleLoop:
		return route.Down
	default:
		return why
	}
}

// update applies the change of one backend. old is nil if it is new, and row if it is gone.
func (m *Monitor) update(old, row *mesh.Backend, was, why route.Exclusion, now time.Time) {
	key := keyOf(cmp.Or(row, old))
	b := m.lost[key]
	if was == route.Included {
		b = cmp.Or(m.edited[key], &backend{backendKey: key, setup: setupOf(old)})
		m.serving[key.app]--
	}
	if why == route.Included {
		m.serving[key.app]++
	}
	if why == route.Included && was != why {
		b = b.revived(key, setupOf(row))
		delete(m.lost, key)
	}
	if b == nil {
		return
	}
	if row != nil {
		b.setSetup(setupOf(row), now)
	}
	m.setExclusion(b, why, now)
	delete(m.edited, key)
	if why == route.Included && b.worked != nil {
		m.edited[key] = b
	}
}

// updateLost updates the backends that do not serve, and forgets those that no warning can be about.
func (m *Monitor) updateLost(snap *mesh.Snapshot, now time.Time) {
	for key, b := range m.lost {
		m.countOthers(b, snap, now)
		if age := now.Sub(b.lostAt); age > maxLossAge || age > maxCauseDelay && len(b.cause) == 0 {
			delete(m.lost, key)
		}
	}
}

// countOthers updates b.others. It first lets checks judge the backends that have replaced b, unless one has the
// same id: that is the replica which b had replaced.
func (m *Monitor) countOthers(b *backend, snap *mesh.Snapshot, now time.Time) {
	if b.lostAt.Equal(now) {
		return
	}
	next, ok := snap.Backend(b.id)
	isReplicaAgain := ok && b.row == b.id && next.Row != ""
	if isReplicaAgain || now.Sub(b.lostAt) > b.detectionTime(true) {
		b.others = max(b.others, m.serving[b.app])
	}
}

// revived returns the state of a backend that begins to serve. b is nil if it is new. Edits still count if
// they are the same, because an ejected backend gets clients again without having worked.
func (b *backend) revived(key backendKey, a setup) *backend {
	if b != nil && b.setup == a {
		return &backend{backendKey: key, setup: a, worked: b.worked, edits: b.edits, editedAt: b.editedAt}
	}
	return &backend{backendKey: key, setup: a}
}

// setSetup counts a change of setup, unless the backend has failed without one.
func (b *backend) setSetup(a setup, now time.Time) {
	if a == b.setup {
		return
	}
	switch {
	case b.why == route.Included && now.Sub(b.editedAt) > b.detectionTime(false):
		b.worked, b.edits, b.editedAt = new(b.setup), 1, now
	case b.worked != nil && a == *b.worked:
		b.edits = 0
	case b.why == route.Included:
		b.edits, b.editedAt = b.edits+1, now
	case b.why == route.Down && b.edits > 0:
		b.edits, b.cause, b.searches = b.edits+1, nil, 0
	}
	b.setup = a
}

// setExclusion records why a backend does not serve. It forgets a backend that is out for a second reason,
// because undoing one change would not bring it back.
func (m *Monitor) setExclusion(b *backend, why route.Exclusion, now time.Time) {
	if b.why == route.Included && why != b.why {
		b.why, b.lostAt = why, now
		m.lost[b.backendKey] = b
	} else if why != b.why {
		delete(m.lost, b.backendKey)
	}
}

// detectionTime returns the time in which health checks notice a wrong setup.
func (b *backend) detectionTime(timesOut bool) time.Duration {
	each := recheckPause
	if timesOut {
		each += b.setup.check.Timeout
	}
	return verdictDelay + time.Duration(b.setup.check.Fall)*each
}

// maybeChanged reports whether a change can be the reason why a backend does not serve. One that has
// passed its checks after the last change of its setup has failed by itself.
func (m *Monitor) maybeChanged(b *backend) bool {
	if b.why != route.Down || b.edits == 0 {
		return b.why != route.Down && columns[b.why] != nil
	}
	verdicts, limit := m.health.Verdicts(b.id), maxCauseDelay // without checks, only clients notice
	if len(verdicts) > 0 {
		limit = b.detectionTime(slices.ContainsFunc(verdicts, func(v api.Verdict) bool { return v.Kind == api.VerdictTimeout || v.Kind == api.VerdictMismatch }))
	}
	return b.lostAt.Sub(b.editedAt) <= limit
}
