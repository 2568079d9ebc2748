package dispatch

import (
	"cmp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// Entrances are the ways to one app. Their methods take escaped paths, as the app sees them.
type Entrances []entrance

type entrance struct {
	Way
	table *httproute.Table
	hosts []string // that routes can tell apart
}

// EntrancesOf returns the ways of all sites to an app.
func EntrancesOf(snap *mesh.Snapshot, app string) (all Entrances) {
	for i := range snap.Services {
		s := &snap.Services[i]
		isTarget := snap.Sites[s.App] != nil || snap.NamedBy[s.App] != ""
		if isOnlyTarget := isTarget && len(s.Listen) == 0 && len(s.Routes) == 0; isOnlyTarget || snap.Closed[s.App] != "" {
			continue
		}
		var e entrance // the ways of a site share its table
		for _, e.Way = range All(snap, s) {
			if !slices.Contains(e.Open(), app) {
				continue
			}
			if e.table == nil {
				e.table, e.hosts = httproute.NewTable(s.Routes), hostsOf(s)
			}
			all = append(all, e)
		}
	}
	return all
}

func hostsOf(site *mesh.Service) []string {
	hosts := slices.Clone(site.SNI)
	if len(hosts) == 0 {
		hosts = []string{""}
	}
	for _, r := range site.Routes {
		if r.Host != "" && !slices.Contains(hosts, r.Host) {
			hosts = append(hosts, r.Host)
		}
	}
	return hosts
}

// Except returns the ways of which neither the site nor a target matches.
func (all Entrances) Except(matches func(app string) bool) Entrances {
	return slices.DeleteFunc(slices.Clone(all), func(e entrance) bool { return matches(e.Site.App) || matches(e.FirstTarget()) || matches(e.Target.App) })
}

// Restrict reports whether routes restrict a path on every way that leads to it, and on at least one.
func (all Entrances) Restrict(path string) bool {
	isRestricted, isOpen := all.check(path)
	return isRestricted && !isOpen
}

// DirectoryTest returns Restrict for all paths in a directory, which ends with a slash. It visits each route, so keep the result.
func (all Entrances) DirectoryTest() func(dir string) bool {
	var open []string // a longer route can open a part of a directory
	for i, e := range all {
		if i > 0 && all[i-1].Site == e.Site {
			continue
		}
		for _, r := range e.Site.Routes {
			path := r.Sample()
			if d := e.table.Match(r.Host, path); d.Strip {
				path = d.AppPath()
			}
			if _, isOpen := all.check(path); isOpen {
				open = append(open, path)
			}
		}
	}
	return func(dir string) bool {
		hasOpenPath := slices.ContainsFunc(open, func(path string) bool { return strings.HasPrefix(path, dir) })
		return !hasOpenPath && all.Restrict(dir+"*") // no route has that path
	}
}

// check reports whether any way restricts a path, and whether any leads there without a restriction.
func (all Entrances) check(path string) (isRestricted, isOpen bool) {
	for _, e := range all {
		requested, exists := e.requestFor(path)
		if !exists {
			continue
		}
		for _, host := range e.hosts {
			leadsThere, restricts := e.judge(e.table.Match(host, requested))
			isRestricted, isOpen = isRestricted || restricts, isOpen || leadsThere && !restricts
		}
	}
	return isRestricted, isOpen
}

// judge reports whether the routes of a request send it on this way, and whether they keep strangers out.
func (e entrance) judge(d httproute.Decision) (leadsThere, restricts bool) {
	return cmp.Or(d.To, e.Site.App) == e.FirstTarget() || d.IfMissing == e.FirstTarget(), d.RefusesStrangers() || d.Status >= 400
}

// AdmitStrangers reports whether any way is OpenToStrangers.
func (all Entrances) AdmitStrangers() bool { return slices.ContainsFunc(all, entrance.admitsStrangers) }

// OpenToStrangers returns the ways that have no restriction where they begin. A path that a route opens within a
// restricted app does not count.
func (all Entrances) OpenToStrangers() (ways []Way) {
	for _, e := range all {
		if e.admitsStrangers() {
			ways = append(ways, e.Way)
		}
	}
	return ways
}

func (e entrance) admitsStrangers() bool {
	return slices.ContainsFunc(e.hosts, func(host string) bool {
		d := e.table.Match(host, cmp.Or(e.Route.Sample(), "/"))
		leadsThere, restricts := e.judge(d)
		return leadsThere && !restricts && d.Opened() == ""
	})
}

// requestFor returns the visitor's path that the way turns into a path of the app, if there is one.
func (e entrance) requestFor(path string) (_ string, exists bool) {
	prefix := e.Route.NewPrefix()
	if prefix == "" {
		return path, true
	}
	rest, isBelow := strings.CutPrefix(path, strings.TrimSuffix(prefix, "/"))
	return cmp.Or(strings.TrimSuffix(e.Route.Path, "/")+rest, "/"), isBelow && (rest == "" || rest[0] == '/')
}
