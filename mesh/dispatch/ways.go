// Package dispatch says where the clients of a snapshot go: from a listener, a host and a path to the apps that can serve
// them, with which options, and if there are none, why.
//
//	site := dispatch.NewListeners(snap.Services).Find(":443", "www.example.com").Service
//	way, decision := dispatch.Find(snap, site, "www.example.com", "/api/users")
//	way.Open()                         // api, api-next
//	way.Apps[2].Cause                  // app spare is closed: the app is private
//	dispatch.Options(way.Site, way.Target) // buffer, timeouts …
//
// A way has three steps. The listener names a service, the site. A route may name another one, the target. The --to
// and --fallback of the target name the apps. Nothing leads further: not the routes of a target, nor the --to of an app.
// Only a replay can give a request a second target (replay.go).
//
// The package reads only services, so its cost does not grow with the backends. It leaves their health and choice to
// package route, and the settings of a path to package httproute.
package dispatch

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// Way leads some clients of a service to their apps.
type Way struct {
	Site   *mesh.Service   // that the clients connect to; it need not speak HTTP
	Route  httproute.Route // that names the target; only All sets it
	Target *mesh.Service   // Site, unless a route names another app
	Apps   []App           // those of the target's --to or else its own, and then its fallback

	RouterOptions *mesh.Service // the Options of the first target, if its replay leads to Target; otherwise nil

	IsLogin bool // the target is asked as a login server, so its client rules and its maintenance do not apply
}

// App is an app at the end of a way.
type App struct {
	Name       string
	Parts      int // its share, of mesh.AllParts
	IsFallback bool
	OnlyByRule bool // it has 0 % and a rule of --match, so it stands in for no other app
	Block           // why it gets no clients on this way
}

// Block is a setting that keeps clients away from an app. The zero value means that there is none.
type Block struct{ Cause, Remedy string }

// Own returns the way of the clients of an app's service that no route sends elsewhere.
func Own(snap *mesh.Snapshot, app string) Way { return To(snap, new(snap.Service(app)), "") }

// Find returns the way of a request, and the decision of its routes, which may answer or refuse it first.
// host and path are as for httproute.Table.Match.
func Find(snap *mesh.Snapshot, site *mesh.Service, host, path string) (_ Way, d httproute.Decision) {
	if len(site.Routes) > 0 {
		d = httproute.NewTable(site.Routes).Match(host, path)
	}
	return To(snap, site, d.To), d
}

// All returns the ways of a site: its own, unless routes take all requests, and one for each target of each route.
// Their Replays follow.
func All(snap *mesh.Snapshot, site *mesh.Service) (all []Way) {
	routes := routesOf(snap, site)
	if routes.usesOwnApp {
		all = append(all, To(snap, site, ""))
	}
	for _, r := range routes.leading {
		w := To(snap, site, r.Target())
		w.Route = r
		all = append(all, w)
	}
	var replays []Way
	for _, w := range all {
		replays = append(replays, w.Replays(snap)...)
	}
	return append(all, replays...)
}

// siteRoutes are the routes that lead away from a site.
type siteRoutes struct {
	usesOwnApp bool              // they leave some requests to the site's own app
	leading    []httproute.Route // each has an app as its target, by --to or --if-missing
	logins     []httproute.Route // each has a login server as its target
}

func routesOf(snap *mesh.Snapshot, site *mesh.Service) siteRoutes {
	if len(site.Routes) == 0 {
		return siteRoutes{usesOwnApp: true}
	}
	return routesOfSite.Of(snap, site)
}

var routesOfSite = mesh.NewPerService(func(site *mesh.Service) siteRoutes {
	routes := siteRoutes{usesOwnApp: site.Routes.UsesOwnApp(site.App, site.SNI), leading: site.Routes.Leading()}
	for _, r := range site.Routes {
		if app := r.LoginApp(); app != "" {
			routes.logins = append(routes.logins, httproute.Route{Pattern: r.Pattern, Settings: map[string][]string{"to": {app}}})
		}
	}
	return routes
})

// Needed returns All, and the ways to the site's login servers. Those must work, but no visitor takes them.
func Needed(snap *mesh.Snapshot, site *mesh.Service) []Way {
	all := All(snap, site)
	for _, r := range routesOf(snap, site).logins {
		w := ToLoginServer(snap, site, r.Target())
		w.Route = r
		all = append(all, w)
	}
	return all
}

// ToLoginServer is To without the fallback, which may give everybody 200.
func ToLoginServer(snap *mesh.Snapshot, site *mesh.Service, app string) Way {
	w := To(snap, site, app)
	w.IsLogin = true
	w.Apps = slices.DeleteFunc(w.Apps, func(a App) bool { return a.IsFallback })
	return w
}

// LoginSites returns the sites that need an app as a login server, and are not in maintenance.
func LoginSites(snap *mesh.Snapshot, app string) (sites []string) {
	asksApp := func(w Way) bool { return w.IsLogin && w.Names(app) }
	for _, name := range snap.Sites[app] {
		if site := snap.Service(name); !site.Maintenance && slices.ContainsFunc(Needed(snap, &site), asksApp) {
			sites = append(sites, name)
		}
	}
	return sites
}

// To returns the way from a site to the target of a route, or to the site's own apps for "".
func To(snap *mesh.Snapshot, site *mesh.Service, target string) Way {
	w := Way{Site: site, Target: site}
	if target != "" && target != site.App {
		w.Target = new(snap.Service(target))
	}
	for i, name := range w.Target.ServingApps() {
		app := App{Name: name, Block: w.blockOf(snap, name)}
		switch {
		case i < len(w.Target.SendTo):
			app.Parts = w.Target.SendTo[i].Parts
			app.OnlyByRule = OnlyByRule(w.Target, name)
		case i == 0:
			app.Parts = mesh.AllParts
		default:
			app.IsFallback = true
		}
		w.Apps = append(w.Apps, app)
	}
	return w
}

func (w Way) blockOf(snap *mesh.Snapshot, app string) Block {
	closed := func(app, role string) Block {
		return Block{fmt.Sprintf("app %s is closed: %s", app, snap.Closed[app]), role + " does not need --private"}
	}
	switch via, end := w.Target.App, snap.Service(app); {
	case snap.Closed[w.Site.App] != "": // it has no listener, and DNS sends its clients straight to the backends
	case snap.Closed[via] != "":
		return closed(via, "the target of a route")
	case snap.Closed[app] != "":
		return closed(app, "an app in --to or --fallback")
	case w.Target.HTTP != "" || app == via:
	case len(end.Routes) > 0:
		return Block{fmt.Sprintf("app %s has routes, which the service %s would skip", app, via),
			fmt.Sprintf("remove the routes, or give %s --http and routes of its own", via)}
	case end.Maintenance:
		return Block{Cause: fmt.Sprintf("app %s is in maintenance", app)}
	}
	return Block{}
}

func (b Block) String() string {
	if b.Remedy == "" {
		return b.Cause
	}
	return b.Cause + "; " + b.Remedy
}

func (w Way) String() string {
	name := "the service " + w.Site.App
	if w.Route.Path != "" {
		name = fmt.Sprintf("the route %s of %s", w.Route.Pattern, w.Site.App)
	}
	if w.RouterOptions != nil {
		return "a replay behind " + name
	}
	return name
}

// FirstTarget returns the app of the target, or that of the router if a replay leads there.
func (w Way) FirstTarget() string { return cmp.Or(w.RouterOptions, w.Target).App }

// Open returns the names of the apps that are not blocked.
func (w Way) Open() []string { return w.names(func(a App) bool { return a.Cause == "" }) }

// OpenToAll is Open without the apps that only rules reach.
func (w Way) OpenToAll() []string { return w.names(App.isOpenToAll) }

// Regular returns the names of the apps without the fallback, and without those that only rules reach.
func (w Way) Regular() []string { return w.names(App.isRegular) }

func (a App) isOpenToAll() bool { return a.Cause == "" && !a.OnlyByRule }
func (a App) isRegular() bool   { return !a.IsFallback && !a.OnlyByRule }

func (w Way) names(include func(App) bool) (names []string) {
	for _, app := range w.Apps {
		if include(app) {
			names = append(names, app.Name)
		}
	}
	return names
}

// Names reports whether an app is the target or one of the apps, blocked or not.
func (w Way) Names(app string) bool {
	return app == w.Target.App || slices.ContainsFunc(w.Apps, func(a App) bool { return a.Name == app })
}

// Serving returns the first open app that has a backend. If there is none, it returns false and an App with only the
// Block of the first regular app that has one.
func (w Way) Serving(hasBackend func(app string) bool) (none App, ok bool) {
	for _, app := range w.Apps {
		if app.isOpenToAll() && hasBackend(app.Name) {
			return app, true
		}
		if app.isRegular() {
			none.Block = cmp.Or(none.Block, app.Block)
		}
	}
	return none, false
}

// Reached returns the open apps of all ways of a site, sorted.
func Reached(snap *mesh.Snapshot, site *mesh.Service) (apps []string) {
	for _, w := range All(snap, site) {
		apps = append(apps, w.Open()...)
	}
	slices.Sort(apps)
	return slices.Compact(apps)
}

// Shares returns the apps that get regular clients of a site, each with the sum of its Parts on all Needed ways.
func Shares(snap *mesh.Snapshot, site *mesh.Service) map[string]int {
	shares := map[string]int{}
	for _, w := range Needed(snap, site) {
		for _, app := range w.Apps {
			if app.Parts > 0 {
				shares[app.Name] += app.Parts
			}
		}
	}
	return shares
}

// IsClosed reports whether --private or maintenance keeps a client from the target of a route, as for To.
func IsClosed(snap *mesh.Snapshot, site *mesh.Service, target string, client netip.Addr, country string) bool {
	why, _ := new(httproute.Decision).Refusal(client, country, Maintenance(snap, site, To(snap, site, target).Target))
	return why != httproute.Admitted || target != "" && snap.Closed[target] != ""
}

// Maintenance returns the apps whose maintenance answers the requests of a way: the site, the target, and those with
// a share of the target's --to. It allocates nothing if there are none.
func Maintenance(snap *mesh.Snapshot, site, target *mesh.Service) (all []httproute.Maintenance) {
	add := func(s *mesh.Service) {
		if s.Maintenance && !slices.ContainsFunc(all, func(m httproute.Maintenance) bool { return m.App == s.App }) {
			all = append(all, httproute.Maintenance{App: s.App, Except: s.MaintenanceExcept})
		}
	}
	add(site)
	add(target)
	for _, share := range target.SendTo {
		if share.Parts > 0 && site.HTTP != "" {
			add(new(snap.Service(share.App)))
		}
	}
	return all
}
