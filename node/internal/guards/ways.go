package guards

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// way leads the clients of one path of a site to one app.
type way struct {
	path              httproute.Pattern
	site, target, app string
	isAnswered        bool // by a status or a redirect of the POP, so it has no target and no app
	guards            []guard
}

// ways returns the ways of a site for some paths, also those that a guard blocks.
func (v *view) ways(app string, paths []httproute.Pattern) (all []way) {
	site := new(v.Service(app))
	table, ofSite := httproute.NewTable(site.Routes), v.siteGuards(site)
	for _, path := range paths {
		d := table.Match(path.Host, path.SampleBelow())
		ofPath := slices.Clone(ofSite)
		for _, r := range d.Restrictions() {
			ofPath = append(ofPath, routeGuard(app, r))
		}
		if d.Status != 0 || d.Redirect != "" {
			all = append(all, way{path: path, site: app, isAnswered: true, guards: ofPath})
			continue
		}
		targets := []string{d.To}
		if d.OtherApp() != "" {
			targets = append(targets, d.OtherApp())
		}
		for _, target := range targets {
			first := dispatch.To(v.nonePrivate, site, target)
			for _, w := range append(first.Replays(v.nonePrivate), first) {
				for _, end := range w.Apps {
					guards := slices.Concat(ofPath, v.targetGuards(first), v.targetGuards(w), v.endGuards(end))
					all = append(all, way{path: path, site: app, target: w.Target.App, app: end.Name, guards: guards})
				}
			}
		}
	}
	return all
}

// siteGuards returns the guards that apply to all paths of a site.
func (v *view) siteGuards(site *mesh.Service) []guard {
	return slices.Concat(v.private(site.App), v.loopback(site.App), v.denials(site.App))
}

// targetGuards returns the guards that the target of a way adds.
func (v *view) targetGuards(w dispatch.Way) (all []guard) {
	if w.Target.App != w.Site.App {
		all = append(v.private(w.Target.App), v.denials(w.Target.App)...)
	}
	for _, m := range dispatch.Maintenance(v.Snapshot, w.Site, w.Target) {
		all = append(all, v.maintenance(m.App)...)
	}
	return all
}

// endGuards returns the guards of the app at the end of a way.
func (v *view) endGuards(end dispatch.App) []guard {
	all := v.private(end.Name)
	if end.Cause != "" {
		all = append(all, guard{end.Name, "the routes or the maintenance", bothFamilies})
	}
	return all
}

// guardsIn returns the guards of the same way among earlier ones. If its path has led elsewhere, only those of the site count.
func (w way) guardsIn(earlier []way) (ofSite []guard) {
	for _, old := range earlier {
		if old.path != w.path {
			continue
		}
		if !old.isAnswered && old.app == w.app && old.target == w.target {
			return old.guards
		}
		ofSite = slices.DeleteFunc(slices.Clone(old.guards), func(g guard) bool { return g.app != w.site })
	}
	return ofSite
}

// leadsFurtherThan reports whether no earlier way has reached the same app without further guards. So the removal of a
// route adds no way if its clients then go where the rest of the site goes.
func (w way) leadsFurtherThan(earlier []way) bool {
	return !slices.ContainsFunc(earlier, func(old way) bool {
		return !old.isAnswered && old.app == w.app && !slices.ContainsFunc(old.guards, w.lacks)
	})
}

// lacks reports whether the way has lost a guard. A loopback listener does not count: its site either gets a public one,
// which is a new way, or only closes.
func (w way) lacks(g guard) bool { return g.name != onLoopback && !slices.Contains(w.guards, g) }

// reliance returns the verdict that a change relies on the guards of the way. It is the zero value if there are none.
func (w way) reliance() Verdict {
	var names []string
	for _, g := range w.guards {
		names = append(names, g.String())
	}
	if names == nil {
		return Verdict{}
	}
	return Verdict{App: w.app, Guards: sortedSet(names)}
}
