package dispatch

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/match"
)

// ActiveRules returns the rules of --match whose app is in --to. The others have no effect, so a canary ends in one step.
func ActiveRules(s *mesh.Service) match.Rules {
	return slices.DeleteFunc(slices.Clone(s.Match), func(r match.Rule) bool {
		return !slices.ContainsFunc(s.SendTo, func(share mesh.Share) bool { return share.App == r.App })
	})
}

// OnlyByRule reports whether an app gets no other clients of a service than those that meet a rule.
func OnlyByRule(s *mesh.Service, app string) bool {
	return s.Match.Names(app) && s.Fallback != app && slices.Contains(s.SendTo, mesh.Share{App: app})
}

// Matched returns the way of the requests that a rule sends to an app of w. It has that app, and then only the fallback.
// If the app is blocked, so is the whole way.
func Matched(snap *mesh.Snapshot, w Way, name string) Way {
	app := w.Apps[slices.IndexFunc(w.Apps, func(a App) bool { return a.Name == name })]
	if opensNothing := name == w.Target.App || app.Parts == mesh.AllParts; app.Cause == "" && !opensNothing {
		app.Block = skippedRestriction(snap, w.Target, name)
	}
	app.Parts, app.OnlyByRule = mesh.AllParts, false
	w.Apps = []App{app}
	if fallback := w.Target.Fallback; fallback != "" && fallback != name && app.Cause == "" {
		w.Apps = append(w.Apps, App{Name: fallback, IsFallback: true, Block: w.blockOf(snap, fallback)})
	}
	return w
}

// skippedRestriction returns a Block if a way to the app has a restriction, and does not pass the service via.
func skippedRestriction(snap *mesh.Snapshot, via *mesh.Service, app string) Block {
	for _, name := range snap.Sites[app] {
		for _, other := range All(snap, new(snap.Service(name))) {
			if other.Target.App == via.App || !other.Names(app) {
				continue
			}
			for _, r := range other.Site.Routes {
				if r.Has(httproute.Closes) && other.overlaps(r) && !guardsAllOf(snap, via, other.Site, r) {
					return Block{fmt.Sprintf("a rule of --match of %s would lead around the restriction of the route %s of %s", via.App, r.Pattern, name),
						"let the rule name an app that no restricted route leads to"}
				}
			}
		}
	}
	return Block{}
}

// overlaps reports whether a route of the site can apply to requests on the way.
func (w Way) overlaps(r httproute.Route) bool {
	a, b := httproute.Pattern{Path: r.Path}, httproute.Pattern{Path: cmp.Or(w.Route.Path, "/")} // in doubt, extensions overlap
	sharesHost := r.HasHost(w.Route.Host) || w.Route.HasHost(r.Host)
	return sharesHost && (a.Contains(b) || b.Contains(a))
}

// guardsAllOf reports whether each request to the service via passes the route r of a site.
func guardsAllOf(snap *mesh.Snapshot, via, site *mesh.Service, r httproute.Route) bool {
	hasOneEntrance := slices.Equal(snap.Sites[via.App], []string{site.App}) && (via.App == site.App || len(via.Listen) == 0)
	weakens := func(other httproute.Route) bool {
		mayReplaceLogin := other.Pattern != r.Pattern && other.Sets(httproute.LogsIn) && r.Has(httproute.LogsIn)
		return mayReplaceLogin || other.Opens()
	}
	return hasOneEntrance && r.Pattern == httproute.Pattern{Path: "/"} && !slices.ContainsFunc(site.Routes, weakens)
}

// IsInMaintenanceFor reports whether the maintenance of an app keeps a client away that a rule sends there.
func IsInMaintenanceFor(snap *mesh.Snapshot, app string, client netip.Addr, country string) bool {
	s := snap.Service(app)
	if !s.Maintenance {
		return false
	}
	why, _ := new(httproute.Decision).Refusal(client, country, []httproute.Maintenance{{App: app, Except: s.MaintenanceExcept}})
	return why != httproute.Admitted
}

// HasRule reports whether a rule of any service leads to an app, so that the app's client rules apply.
func HasRule(snap *mesh.Snapshot, app string) bool {
	return snap.NamedBy[app] != "" && slices.ContainsFunc(snap.Services, func(s mesh.Service) bool { return ActiveRules(&s).Names(app) })
}
