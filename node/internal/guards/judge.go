// Package guards says what keeps strangers away from an app, and whether a change relies on that.
//
//	v := guards.Judge(before, after, guards.ChangedSites(before, after), pop)
//	v.Guards // the setting --user of the route / of web
//	guards.IsPublic(after, "db", pop)
//
// A stranger is a client that no rule names, and that has no login. A guard is a setting that keeps all strangers out: a
// restriction of a route, a client rule that denies all, --private, maintenance, or listeners that are all on loopback.
//
// Two POPs can each drop a guard, trusting the one that the other drops. So package admin catches up with all POPs before
// it writes a change that relies on a guard. This package only reads snapshots.
//
// Refusal finds two mistakes that need no second POP: a change publishes a server that trusts localhost (trusting.go), or
// lets one app's client rule close the default listener for another app (shut_out.go).
package guards

import (
	"errors"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// POP is what a POP knows beside the rows.
type POP struct {
	Listen string // the address of its default listener, or ""
	App    string // its setting app
	Now    time.Time
}

// Verdict is what a change means for strangers. It is the zero value if the change only closes, or does not concern them.
type Verdict struct {
	App      string   // the first app that the verdict is about
	IsLaunch bool     // the change lets strangers reach App
	Guards   []string // otherwise the change relies on these to keep strangers from App
}

// Judge returns the verdict on a change for the clients of some sites. The change relies on guards if it drops a guard
// or adds a way to an app, and strangers then stay out only by guards that were there before. A launch counts more.
func Judge(before, after *mesh.Snapshot, sites []string, pop POP) (v Verdict) {
	hasBackends := func(app string) bool { return before.Backends.HasApp(app) && after.Backends.HasApp(app) }
	c := change{newView(before, pop, hasBackends), newView(after, pop, hasBackends)}
	for _, site := range sites {
		next := c.judgeSite(site)
		if next.IsLaunch {
			return next
		}
		if v.Guards == nil {
			v = next
		}
	}
	return v
}

// Refusal returns why a change needs --force, or nil. It ignores the mistakes that were there before.
func Refusal(before, after *mesh.Snapshot, pop POP) error {
	return errors.Join(trustingRefusal(before, after, pop), shutOutRefusal(before, after, pop))
}

type change struct{ before, after *view }

func (c change) judgeSite(site string) (v Verdict) {
	listeners := c.after.listeners(site)
	if listeners == nil && !c.after.hasService(site) {
		return Verdict{}
	}
	addsListener := addsPublicListener(c.before.listeners(site), listeners)
	paths := dispatch.SamplePaths(new(c.before.Service(site)), new(c.after.Service(site)))
	oldWays := c.before.ways(site, paths)
	for _, w := range c.after.ways(site, paths) {
		if w.isAnswered {
			continue
		}
		oldGuards := w.guardsIn(oldWays)
		addsWay := addsListener || w.leadsFurtherThan(oldWays)
		opensFamily := familiesOf(oldGuards)&^familiesOf(w.guards) != 0
		if listeners != nil && (opensFamily || addsWay && len(w.guards) == 0) {
			return Verdict{App: w.app, IsLaunch: true}
		}
		dropsGuard := slices.ContainsFunc(oldGuards, w.lacks)
		if v.Guards == nil && (dropsGuard || addsWay) && !slices.ContainsFunc(w.guards, c.adds) {
			v = w.reliance()
		}
	}
	return v
}

// adds reports whether the change itself sets a guard. No concurrent change can drop such a guard.
func (c change) adds(g guard) bool {
	return slices.Contains(c.after.guardsOf(g.app), g) && !slices.Contains(c.before.guardsOf(g.app), g)
}

// IsPublic reports whether strangers reach an app, or through its service another one. "" stands for any app.
func IsPublic(snap *mesh.Snapshot, app string, pop POP) bool {
	v, sites := newView(snap, pop, snap.Backends.HasApp), SitesOf(snap, app)
	if app == "" {
		sites = allApps(snap)
	}
	isOpen := func(w way) bool {
		isOnWay := app == "" || slices.Contains([]string{w.site, w.target, w.app}, app)
		return isOnWay && !w.isAnswered && familiesOf(w.guards) != bothFamilies
	}
	return slices.ContainsFunc(sites, func(site string) bool {
		service := snap.Service(site)
		return v.listeners(site) != nil && slices.ContainsFunc(v.ways(site, dispatch.SamplePaths(&service, &service)), isOpen)
	})
}

// Any reports whether one of these apps has a guard. If none has, no change of their services can rely on one.
func Any(snap *mesh.Snapshot, apps []string, pop POP) bool {
	v := newView(snap, pop, snap.Backends.HasApp)
	return v.guardsOf("") != nil || slices.ContainsFunc(apps, func(app string) bool { return v.guardsOf(app) != nil })
}

// ChangedSites returns the sites whose clients a change can affect, sorted. It ignores changes of backends.
func ChangedSites(before, after *mesh.Snapshot) []string {
	if !slices.Equal(broadRules(before), broadRules(after)) {
		return sortedSet(append(allApps(before), allApps(after)...))
	}
	changed := slices.DeleteFunc(after.ServicesSince(before), func(app string) bool {
		return before.OwnService(app).Equal(after.OwnService(app)) && slices.Equal(before.ClosedListen[app], after.ClosedListen[app])
	})
	for app := range before.OffDefault {
		if !after.OffDefault[app] {
			changed = append(changed, app)
		}
	}
	return SitesOf(after, changed...)
}

// SitesOf returns some apps and the services that lead to them, sorted.
func SitesOf(snap *mesh.Snapshot, apps ...string) []string {
	return closure(apps, func(app string) []string { return dispatch.Senders(snap, app) })
}

// AppsBehind returns some sites and the apps that they lead to, sorted.
func AppsBehind(snap *mesh.Snapshot, sites ...string) []string {
	return closure(sites, func(site string) []string {
		service := snap.Service(site)
		return slices.Concat(service.ServingApps(), service.Routes.Targets(), dispatch.ReplayTargets(snap, site))
	})
}

// closure returns some apps and all that next leads to from them, sorted.
func closure(apps []string, next func(app string) []string) (all []string) {
	seen := map[string]bool{}
	for queue := slices.Clone(apps); len(queue) > 0; queue = queue[1:] {
		if app := queue[0]; !seen[app] {
			seen[app] = true
			all, queue = append(all, app), append(queue, next(app)...)
		}
	}
	return sortedSet(all)
}

// allApps returns the apps with a service or a backend. An app may come twice.
func allApps(snap *mesh.Snapshot) []string {
	apps := slices.Collect(snap.Apps(mesh.Existing))
	for i := range snap.Services {
		apps = append(apps, snap.Services[i].App)
	}
	return apps
}

func sortedSet(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}
