package warnings

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// authorityNotice is how long before the expiry of a client authority its warning begins.
const authorityNotice = 30 * 24 * time.Hour

func admittingLoginServers(v *view) (all []api.Warning) {
	for _, r := range v.AdmittingLogins {
		all = append(all, api.Warning{App: r.Site, Subject: r.Site + " " + r.Place.String(), Text: fmt.Sprintf(
			"%s: the login server of the route %s admits a request without credentials; check the path in --forward-auth %s%s", r.Site, r.Place, r.App, r.URI)})
	}
	return all
}

// expiringAuthorities parses certificates, so it is not polled. Status and alerts look for it, but the log may get it late.
func expiringAuthorities(v *view) (all []api.Warning) {
	for _, s := range v.snap.Services {
		for _, r := range s.Routes {
			all = append(all, authorityWarnings(s.App, r, v.now)...)
		}
	}
	return all
}

// authorityWarnings returns a warning for each authority of a route that expires soon, or has expired. It is an outage
// if no valid one is left.
func authorityWarnings(site string, r httproute.Route, now time.Time) (all []api.Warning) {
	expiries := r.AuthorityExpiries()
	for name, expiry := range expiries {
		if expiry.Sub(now) > authorityNotice {
			continue
		}
		w, verb := api.Warning{App: site, Subject: site + " " + name, Expires: expiry}, "expires"
		if now.After(expiry) {
			verb = "expired"
		}
		if isAnyValid := slices.ContainsFunc(slices.Collect(maps.Values(expiries)), now.Before); !isAnyValid {
			w.Severity = outage
		}
		w.Text = fmt.Sprintf("%s: the authority %s of the route %s %s on %s, and its clients get 403 from then on; replace it with --client-ca",
			site, name, r.Pattern, verb, expiry.UTC().Format(time.DateOnly))
		all = append(all, w)
	}
	return all
}

// adjustToSites changes a warning about an app's backends by what the sites need from that app.
func adjustToSites(w *api.Warning, snap *mesh.Snapshot) {
	switch sites := dispatch.LoginSites(snap, w.App); {
	case sites != nil && w.Severity == outage:
		w.Text += "; without this login server, the paths with a login are closed at " + Names(sites)
	case sites == nil && dispatch.InMaintenance(snap, w.App):
		w.Severity = advice
	}
}
