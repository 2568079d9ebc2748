package route

import (
	"maps"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A table is made from the one before. Only the apps that a change touches are prepared again, so the change takes time
// for their backends. A new region, position or round trip touches all apps.

// appSettings is all that the backends of an app need from the services to be prepared.
type appSettings struct {
	getsHTTP, isRegional bool
	panicPercent         int64
}

func (t *Table) settingsOf(app string) appSettings {
	settings := appSettings{getsHTTP: t.getsHTTP[app], isRegional: t.isRegional(app), panicPercent: t.tuning.Panic}
	if s, ok := t.Snapshot.BackendService(app); ok && s.Panic != nil {
		settings.panicPercent = *s.Panic
	}
	return settings
}

// emptyTable returns the table of a new router.
func emptyTable(est *estimate) *Table {
	return &Table{Snapshot: &mesh.Snapshot{}, estimate: est, all: &mixedBackends{}, noListener: &mixedBackends{},
		vacated: map[string]time.Time{}, namedRows: &namedRows{workedUntil: map[string]time.Time{}}}
}

// next returns the table for a snapshot whose backends all have a slot. stale has the apps whose backends or verdicts
// have changed. next adds those that it has prepared for another reason.
func (t *Table) next(snap *mesh.Snapshot, stale map[string]bool, tuning Tuning, measured map[geo.Region]time.Duration) *Table {
	next := new(*t)
	next.Snapshot, next.tuning, next.measured, next.vacated = snap, tuning, measured, maps.Clone(t.vacated)
	next.sleepers = snap.Backends.Where(mesh.Awaited)
	next.keepsNear = tuning.KeepsNear && snap.Self.Position.Known()
	next.order = nil
	if !tuning.ByDistance {
		next.orderRegions()
	}
	next.demands = map[geo.Region]*demand{}
	for region := range snap.Backends.Regions() {
		next.demands[region] = t.estimate.demand(reports.AppRegion{App: "", Region: region})
	}
	if !snap.SharesServices(t.Snapshot) {
		next.services = services{hidden: dispatch.NotAtDefault(snap, dispatch.AllApps), elsewhere: dispatch.NotAtDefault(snap, ""), getsHTTP: dispatch.HTTPApps(snap),
			byAddress: keyedByAddress(snap), regional: regionalApps(snap), splits: newSplits(snap)}
	}
	next.addStaleApps(t, stale)
	next.updateWithheld(t, stale)
	next.addDefaultSplit()
	next.prepareApps(t, stale, func(*mesh.Backend) bool { return true })
	next.withoutPOPs = nil
	if snap.POPs != nil {
		next.withoutPOPs = next.nextWithoutPOPs(t.withoutPOPs, stale)
	}
	return next
}

// addStaleApps adds the apps that cannot be taken from the old table, although their backends may be the same.
func (t *Table) addStaleApps(old *Table, stale map[string]bool) {
	snap := t.Snapshot
	affectsAll := t.tuning != old.tuning || snap.Self != old.Snapshot.Self || !maps.Equal(snap.Positions, old.Snapshot.Positions) || !t.order.Equal(old.order)
	if !affectsAll && snap.SharesServices(old.Snapshot) {
		return
	}
	for app, p := range old.apps.All() {
		if affectsAll || p.settings != t.settingsOf(app) {
			stale[app] = true
		}
	}
}

// nextWithoutPOPs returns the new value of withoutPOPs. old is the one before, or nil.
func (t *Table) nextWithoutPOPs(old *Table, stale map[string]bool) *Table {
	next := new(*t)
	next.measured = nil // the POP of such a client has chosen already
	if old == nil {
		old, stale = emptyTable(t.estimate), t.Snapshot.Backends.AppsSince(mesh.Backends{})
	}
	next.prepareApps(old, stale, func(b *mesh.Backend) bool { return b.POP == "" })
	return next
}

// prepareApps takes the apps of the old table, and prepares the stale ones again. Their targets are the routable
// backends for which include returns true.
func (t *Table) prepareApps(old *Table, stale map[string]bool, include func(*mesh.Backend) bool) {
	apps, limited := make(map[string]*appBackends, len(stale)), map[string]*appBackends{}
	areAllElsewhere := true
	for app := range stale {
		p := t.prepareApp(app, old.apps.Get(app), include)
		apps[app] = p
		if p.hasTarget(func(target *Target) bool { return target.hardLimit > 0 }) {
			limited[app] = p
		} else if old.limited.Get(app) != nil {
			limited[app] = nil
		}
		areAllElsewhere = areAllElsewhere && t.elsewhere[app]
	}
	t.apps, t.limited = old.apps.With(apps), old.limited.With(limited)
	t.updateAwaited(old, stale)

	hasSameServices := t.Snapshot.SharesServices(old.Snapshot)
	t.all, t.noListener = old.all, old.noListener
	if !hasSameServices || len(stale) > 0 {
		t.all = t.nextMixed(old.all, t.hidden)
	}
	if len(t.elsewhere) == len(t.hidden) {
		t.noListener = t.all
	} else if !hasSameServices || !areAllElsewhere {
		t.noListener = t.nextMixed(old.noListener, t.elsewhere)
	}
}

// prepareApp returns the targets of an app, or nil if it has none. before are its last ones, or nil.
func (t *Table) prepareApp(app string, before *appBackends, include func(*mesh.Backend) bool) *appBackends {
	settings := t.settingsOf(app)
	appSlots := t.countSlots(app, settings)
	targets := func(yield func(Target) bool) {
		for b := range t.Snapshot.Backends.OfApp(app) {
			if t.admits(b) && include(b) && !yield(t.newTarget(b, appSlots)) {
				return
			}
		}
	}
	if p := t.group(app, targets, settings, before); len(p.groups) > 0 {
		return p
	}
	return nil
}

// admits reports whether a backend, which may be nil, may be picked. Table.withoutPOPs also leaves out POPs.
func (t *Table) admits(b *mesh.Backend) bool {
	return b != nil && b.Routable() && t.withheld.Get(b.ID) == Included
}

func (t *Table) newTarget(b *mesh.Backend, appSlots int32) Target {
	slots := t.estimate.slots
	return Target{
		Backend: b, Slot: slots.find(b.ID), capacity: b.Capacity(), weight: uint32(max(b.Weight, 1)),
		hardLimit: b.HardLimit, meshLimit: b.HardLimit - int64(t.tuning.HardMargin*float64(b.HardLimit)), appSlots: appSlots,
		strict: slots.strict && b.HardLimit > 0, isCountedAtPOP: t.isCountedAtPOP(b),
	}
}

// isCountedAtPOP is dispatch.IsCountedAtPOP for the snapshot of the table.
func (t *Table) isCountedAtPOP(b *mesh.Backend) bool {
	return mesh.ReachIsOnePOP(b.At) && !t.getsHTTP[b.App]
}

// demandOf returns the demand for an app in a region. For the empty app it takes no lock.
func (t *Table) demandOf(app string, region geo.Region) *demand {
	if app == "" {
		return t.demands[region]
	}
	return t.estimate.demand(reports.AppRegion{App: app, Region: region})
}
