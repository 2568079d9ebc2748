package monitor

import (
	"cmp"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// Page is the home page of an app, as the visitors of one site get it. The zero value stands for an app without HTTP.
type Page struct {
	Site, App string // App is the site or the target of a route
	outcome.Home
}

// pageOf returns the page for which the prober asks a backend: the one that a visitor has got last, or else that of
// the first site that leads to the backend.
func pageOf(snap *mesh.Snapshot, clients *outcome.Apps, b *mesh.Backend) (best Page) {
	for _, app := range []string{b.App, cmp.Or(snap.NamedBy[b.App], b.App)} {
		for _, site := range append([]string{app}, snap.Sites[app]...) {
			if snap.Service(site).HTTP == "" {
				continue
			}
			if home := clients.Of(site).Site.Home(app); best.Site == "" || home.Served.After(best.Served) {
				best = Page{site, app, home}
			}
		}
	}
	return best
}

// wasServed reports whether a visitor has ever got the page.
func (p Page) wasServed() bool { return !p.Served.IsZero() }

// isServedItself reports whether visitors get the page that a probe has failed, and no redirect to it.
func (p Page) isServedItself(failure Reply) bool {
	return p.wasServed() && !p.OnlyRedirects && !failure.isRedirected
}

// route returns how the site's routes treat a request for an escaped path.
func (p Page) route(snap *mesh.Snapshot, path string) (leadsToApp, isUnchanged bool) {
	service := snap.Service(p.Site)
	route := httproute.NewTable(service.Routes).Match(cmp.Or(p.Host, service.Host()), path)
	isForwarded := service.HTTP != "" && route.Redirect == "" && route.Status == 0
	changesPath := route.Rewrite != "" || route.Strip && route.Prefix != ""
	leadsToApp = p.App == cmp.Or(route.To, p.Site) || p.App == route.OtherApp()
	return leadsToApp, isForwarded && !changesPath && !route.AddsRequestHeaders()
}

// Forwards reports whether the routes pass a request for an escaped path to the app unchanged, as the prober sends it.
func (p Page) Forwards(snap *mesh.Snapshot, path string) bool {
	leadsToApp, isUnchanged := p.route(snap, path)
	return leadsToApp && isUnchanged
}

// isChangedByRoute reports whether a route answers or changes the app's requests for /. That does not hold for an app
// that gets only other paths of the site: its own / still shows whether it works.
func (p Page) isChangedByRoute(snap *mesh.Snapshot) bool {
	leadsToApp, isUnchanged := p.route(snap, "/")
	return leadsToApp && !isUnchanged
}

// IsInMaintenance reports whether the site, the app or this POP is out of service on purpose.
func (p Page) IsInMaintenance(snap *mesh.Snapshot, now time.Time) bool {
	_, isDrained := snap.MaintenanceOf(snap.Self.Node, now)
	return isDrained || dispatch.Maintenance(snap, new(snap.Service(p.Site)), new(snap.Service(p.App))) != nil
}
