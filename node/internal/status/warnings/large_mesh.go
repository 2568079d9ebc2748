package warnings

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// limitsNotMeshWide returns one warning for all hard limits, and one for all rate limits, that POPs of 1.1 do not keep in a large mesh.
func limitsNotMeshWide(v *view) (all []api.Warning) {
	cause := olderInLargeMesh(v)
	if cause == "" {
		return nil
	}
	if apps := leasedApps(v); len(apps) > 0 {
		all = append(all, api.Warning{Subject: "hard limits", Text: "in a burst each older POP can admit the whole hard limit of " + Names(apps) + cause})
	}
	if sites := rateLimitedSites(v.snap); len(sites) > 0 {
		all = append(all, api.Warning{Subject: "rate limits", Text: "a client that goes from POP to POP can exceed the rate limits of " + Names(sites) + cause})
	}
	return all
}

// olderInLargeMesh returns the end of a warning about the POPs of 1.1 in a large mesh, or "" if there are none.
func olderInLargeMesh(v *view) string {
	older := v.pops.LiveBelow(protocol.Current)
	if v.Size.Excess() == 0 || len(older) == 0 {
		return ""
	}
	return fmt.Sprintf(", because the mesh has %d POPs, more than fanout_limit (%d), and some run an older version; upgrade %s", v.Size.POPs, v.Size.FanoutLimit, Names(older))
}

// leasedApps returns the sorted apps with a hard limit that neither strict limits nor the backend's POP keep.
func leasedApps(v *view) (apps []string) {
	if v.StrictLimits {
		return nil
	}
	getsHTTP := dispatch.HTTPApps(v.snap)
	limited := v.snap.Backends.Where(mesh.Limited)
	isLeased := func(b *mesh.Backend) bool {
		isCountedAtPOP := mesh.ReachIsOnePOP(b.At) && !getsHTTP[b.App]
		return !b.Deleted && !b.Expired && !isCountedAtPOP
	}
	for app := range limited.Apps() {
		if mesh.Any(limited.OfApp(app), isLeased) {
			apps = append(apps, cmp.Or(app, "(no app)"))
		}
	}
	return apps
}

func rateLimitedSites(snap *mesh.Snapshot) (sites []string) {
	hasLimit := func(r httproute.Route) bool { _, has := r.Limit(); return has }
	for i := range snap.Services {
		if s := &snap.Services[i]; slices.ContainsFunc(s.Routes, hasLimit) {
			sites = append(sites, s.App)
		}
	}
	return sites
}
