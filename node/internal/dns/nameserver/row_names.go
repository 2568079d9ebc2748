package nameserver

import (
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/miekg/dns"
)

// The names of backends and apps follow the differences between two snapshots. Each backend and each app has its own
// entries, even if another one hides them. So a change touches no entries but its own.

// rowEntries are entries by treeKey.
type rowEntries map[string]*entry

func (all rowEntries) put(name, rank string, e *entry) {
	if fits(name) {
		all[treeKey(name, rank)] = e
	}
}

// followRows sets x.rows from those of the previous index.
func (x *index) followRows(previous *index, now time.Time) {
	before, after := rowEntries{}, rowEntries{}
	for old, b := range x.snap.Backends.Since(previous.snap.Backends) {
		previous.putBackend(before, old)
		x.putBackend(after, b)
	}
	for app := range changedApps(previous.snap, x.snap) {
		previous.putApp(before, app)
		x.putApp(after, app)
	}
	for key, e := range after {
		e.setAge(previous.rows.values.Get(key), now)
	}
	for key := range before {
		if _, stays := after[key]; !stays {
			after[key] = nil // removes it
		}
	}
	x.rows = tree[*entry]{previous.rows.values.With(after)}
}

// changedApps returns the apps whose names may differ between two snapshots.
func changedApps(before, after *mesh.Snapshot) map[string]bool {
	apps := after.Backends.AppsSince(before.Backends)
	defer delete(apps, "") // it has no name
	for _, app := range after.ServicesSince(before) {
		apps[app] = true
	}
	for _, app := range slices.Collect(maps.Keys(apps)) {
		for _, sender := range dispatch.Senders(after, app) {
			apps[sender] = true
		}
	}
	return apps
}

// putBackend adds the names of a backend, which may be nil.
func (x *index) putBackend(all rowEntries, b *mesh.Backend) {
	if b == nil || !hasAddr(b) || mesh.ReachIsRegion(b.Through) { // in this network, another app may have the address of such a one
		return
	}
	e := &entry{kind: staticRecords, owner: b.ID, addrs: []netip.Addr{b.Addr.Addr()}}
	for _, form := range forms(b.ID) {
		all.put(form+"."+wordBackends+"."+x.domain(), lowerCaseRank(b.ID), e)
	}
	if name := reverseName(b.Addr.Addr()); x.isReverse(name) {
		all.put(name, b.ID, &entry{kind: staticRecords, owner: b.ID})
	}
}

// putApp adds the names of an app: for each form its own, and those of its regions, its nearest backend and its SRV
// records. A service without backends has names too, but no address.
func (x *index) putApp(all rowEntries, app string) {
	regions, exists := appRegions(x.snap, app)
	if !exists {
		return
	}
	var families addrFamilies
	for _, f := range regions {
		families |= f
	}
	for _, form := range forms(app) {
		if slices.Contains(reservedWords, lastLabel(form)) {
			continue
		}
		// A single label comes first, so that a name with dots never takes another one's place.
		rank := strconv.Itoa(min(dns.CountLabel(form), 2)) + lowerCaseRank(app)
		name := form + "." + x.domain()
		all.put(name, rank, &entry{kind: rankedAddrs, app: app, maxAddrs: maxAddrs, families: families})
		for r, families := range regions {
			for _, regionForm := range forms(string(r)) {
				all.put(regionForm+"."+name, rank, &entry{kind: rankedAddrs, app: app, appName: name, region: r, maxAddrs: maxAddrs, families: families})
			}
		}
		// This replaces a region with the name nearest.
		all.put(wordNearest+"."+name, rank, &entry{kind: rankedAddrs, app: app, appName: name, maxAddrs: 1, families: families})
		all.put("_"+form+"."+wordTCP+"."+x.domain(), rank, &entry{kind: rankedServices, app: app, appName: name})
	}
}

// appRegions returns the regions in which an app, or one that its service sends clients to, has addresses.
func appRegions(snap *mesh.Snapshot, app string) (regions map[geo.Region]addrFamilies, exists bool) {
	apps := []string{app}
	if service, ok := snap.BackendService(app); ok && service.App == app {
		apps, exists = append(apps, dispatch.To(snap, service, "").OpenToAll()...), true
	}
	regions = map[geo.Region]addrFamilies{}
	for b := range snap.Backends.OfApp(apps...) {
		exists = exists || !b.Deleted
		if hasAddr(b) {
			regions[b.Region] |= familyOf(b.Addr.Addr())
		}
	}
	return regions, exists
}

// isVisible reports whether an entry of x.rows is valid: its app or backend has not lost its own name to another one.
func (x *index) isVisible(e *entry) bool {
	if isReverse := e.kind == staticRecords && e.addrs == nil; isReverse {
		return x.nameOf(e.owner, wordBackends) != ""
	}
	if e.appName == "" {
		return true
	}
	own := x.find(e.appName)
	return own != nil && own.app == e.app && own.appName == ""
}
