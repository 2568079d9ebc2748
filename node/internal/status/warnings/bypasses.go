package warnings

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// way is a way to an app, with its protection.
type way struct {
	dispatch.Way
	guards []httproute.Pattern // the restricted paths on this way, as the app sees them; "/" if the whole way is restricted
}

// protection is a kind of setting that another way to an app can lack.
type protection struct {
	name   string
	isOn   func(httproute.Route) bool
	covers func(*httproute.Decision) bool
}

var protections = []protection{
	{"restriction", closesPath, func(d *httproute.Decision) bool { return d.Has(httproute.Closes) }},
	{"rate limit", limitsPath, func(d *httproute.Decision) bool { return slices.ContainsFunc(d.Routes(), limitsPath) }},
}

func closesPath(r httproute.Route) bool { return r.Has(httproute.Closes) }

// limitsPath reports whether a route has a rate limit for a part of the site, such as a login form.
func limitsPath(r httproute.Route) bool {
	_, has := r.Limit()
	return has && r.Path != "/"
}

// waysToApps returns the ways to each app, without their guards.
func waysToApps(snap *mesh.Snapshot) map[string][]dispatch.Way {
	all := map[string][]dispatch.Way{}
	for i := range snap.Services {
		s := &snap.Services[i]
		if snap.Closed[s.App] != "" || len(s.Listen) == 0 && len(s.Routes) == 0 {
			continue
		}
		for _, w := range dispatch.All(snap, s) {
			if w.Route.Target() == s.App && w.Route.NewPrefix() == "" {
				continue // a part of the site's own way
			}
			for _, app := range w.Open() {
				all[app] = append(all[app], w)
			}
		}
	}
	return all
}

// guardKey names a protection on a way of a site.
type guardKey struct {
	protection string
	route      httproute.Pattern
	target     string
}

// siteGuards has way.guards for all ways of a site.
var siteGuards = mesh.NewPerService(func(s *mesh.Service) map[guardKey][]httproute.Pattern {
	all := map[guardKey][]httproute.Pattern{}
	for _, p := range protections {
		if !slices.ContainsFunc(s.Routes, p.isOn) {
			continue
		}
		table := httproute.NewTable(s.Routes)
		for _, via := range append(s.Routes.Leading(), httproute.Route{}) {
			all[guardKey{p.name, via.Pattern, via.Target()}] = p.guardsOn(s, table, via)
		}
	}
	return all
})

// guardsOn returns way.guards for a route of a service.
func (p protection) guardsOn(s *mesh.Service, table *httproute.Table, via httproute.Route) (guards []httproute.Pattern) {
	if d := table.Match(via.Host, cmp.Or(via.Path, "/*")); p.covers(&d) {
		return []httproute.Pattern{{Path: cmp.Or(via.Value("rewrite"), "/")}}
	}
	for _, r := range s.Routes {
		guard := httproute.Pattern{Path: r.Path, Endings: r.Endings}
		if r.Endings != "" && via.Path != "" && isWithin(r.Path, via.Path) { // it holds below longer routes
			guard.Path = via.Path
		}
		d := table.Match(cmp.Or(r.Host, via.Host), guard.Sample())
		isOnWay := d.To == via.Target() || d.IfMissing == cmp.Or(via.Target(), s.App) || d.Status != 0 && isWithin(via.Path, guard.Path)
		isBesideRewrite := via.Value("rewrite") != "" && !isWithin(via.Path, guard.Path)
		if !p.isOn(r) || !isOnWay || isBesideRewrite {
			continue
		}
		if prefix := via.NewPrefix(); prefix != "" {
			guard.Path = path.Join(prefix, strings.TrimPrefix(guard.Path, strings.TrimSuffix(via.Path, "/")))
		}
		guards = append(guards, guard.EachEnding()...)
	}
	return guards
}

func isWithin(outer, inner string) bool {
	return strings.HasPrefix(inner+"/", strings.TrimSuffix(outer, "/")+"/")
}

// exposes reports whether a client of the way can reach a place of the app that is guarded elsewhere.
func (w way) exposes(guarded httproute.Pattern) bool {
	top := cmp.Or(w.Route.NewPrefix(), w.Route.Path, "/")
	isOnePath := w.Route.Exact && w.Route.Value("rewrite") != ""
	reached := guarded
	switch isInside := isWithin(guarded.Path, top); {
	case isInside && (guarded.Endings == "" || slices.ContainsFunc(strings.Split(top, "/"), guarded.HasEnding)):
		reached = httproute.Pattern{Path: top}
	case isOnePath, !isInside && !isWithin(top, guarded.Path):
		return false
	case isInside:
		reached.Path = top
	}
	return !slices.ContainsFunc(w.guards, func(own httproute.Pattern) bool { return own.Contains(reached) })
}

// Bypasses returns a warning for each way to an app that lacks the restrictions of another one. Two ways within one
// service count only if the open one changes its path: otherwise the operator has chosen which paths are open.
// The result must not be changed.
func Bypasses(snap *mesh.Snapshot) []api.Warning { return bypasses.Of(snap) }

var bypasses = mesh.NewDerived(findBypasses)

func findBypasses(snap *mesh.Snapshot) (all []api.Warning) {
	if len(snap.Sites) == 0 {
		return nil
	}
	for app, ways := range waysToApps(snap) {
		if len(ways) == 1 {
			continue
		}
		for _, p := range protections {
			all = append(all, p.bypasses(snap, app, ways)...)
		}
	}
	slices.SortStableFunc(all, func(a, b api.Warning) int { return cmp.Compare(a.Subject, b.Subject) })
	return all
}

// bypasses returns the warnings about the ways to one app.
func (p protection) bypasses(snap *mesh.Snapshot, app string, ways []dispatch.Way) (all []api.Warning) {
	list := make([]way, len(ways))
	for i, w := range ways {
		list[i] = way{w, siteGuards.Of(snap, w.Site)[guardKey{p.name, w.Route.Pattern, w.Route.Target()}]}
	}
	guards := distinctGuards(list)
	for _, open := range list {
		if place, guarded, found := open.firstBypassed(guards); found {
			all = append(all, api.Warning{App: app, Subject: open.String() + " " + app, Text: fmt.Sprintf(
				"%s leads to the app %s without the %s that %s has for its path %s; restrict that way too, or remove it", open, app, p.name, guarded, place)})
		}
	}
	return all
}

// guardedPattern is a protected path of an app.
type guardedPattern struct {
	place httproute.Pattern
	ways  []*way // that protect it
}

// distinctGuards returns the places that the ways protect, without duplicates. Many sites of one app mostly protect the same few.
func distinctGuards(list []way) (all []guardedPattern) {
	positions := map[httproute.Pattern]int{}
	for i := range list {
		for _, place := range list[i].guards {
			at, isKnown := positions[place]
			if !isKnown {
				at, positions[place] = len(all), len(all)
				all = append(all, guardedPattern{place: place})
			}
			all[at].ways = append(all[at].ways, &list[i])
		}
	}
	return all
}

// firstBypassed returns a place that the way exposes, and another way that protects it.
func (w way) firstBypassed(guards []guardedPattern) (_ httproute.Pattern, other *way, found bool) {
	isOther := func(other *way) bool {
		changesPath := other.Route.Pattern != w.Route.Pattern && w.Route.NewPrefix() != ""
		return other.Site != w.Site || changesPath
	}
	for _, g := range guards {
		if !w.exposes(g.place) {
			continue
		}
		if i := slices.IndexFunc(g.ways, isOther); i >= 0 {
			return g.place, g.ways[i], true
		}
	}
	return httproute.Pattern{}, nil, false
}

// maxListedBypasses limits the warnings about one app. One restricted path can make each of a thousand sites a bypass.
const maxListedBypasses = 10

// listedBypasses returns the first Bypasses of each app, and one warning that counts them all. Its subject sorts first.
func listedBypasses(v *view) (all []api.Warning) {
	counts := map[string]int{}
	isSameWay := func(a, b api.Warning) bool { return a.Subject == b.Subject } // it lacks a restriction and a rate limit
	for _, w := range slices.CompactFunc(slices.Clone(Bypasses(v.snap)), isSameWay) {
		counts[w.App]++
		if counts[w.App] <= maxListedBypasses {
			all = append(all, w)
		}
	}
	for app, count := range counts {
		if count > maxListedBypasses {
			all = append(all, api.Warning{App: app, Subject: "all ways to " + app, Text: fmt.Sprintf(
				"%d ways lead to the app %s without a restriction or a rate limit that another way has; only %d of them get their own warning", count, app, maxListedBypasses)})
		}
	}
	return all
}
