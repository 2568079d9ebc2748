package warnings

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/guards"
)

// routeKinds are the warnings about routes and maintenance. A target without a backend has those of any app.
var routeKinds = []kind{
	{id: "route-bypassed", severity: risk, command: "edgeproxy route list", find: listedBypasses},
	{id: "login-admits-everyone", severity: risk, command: "edgeproxy route list", local: true, polled: true, find: admittingLoginServers},
	{id: "client-authority-expires", severity: risk, command: "edgeproxy route list", find: expiringAuthorities},
	{id: "changes-conflict", severity: risk, command: "edgeproxy history", local: true, polled: true, find: changesConflict},
	{id: "access-changed-twice", severity: advice, command: "edgeproxy history", local: true, polled: true, prominent: true, find: accessChangedTwice},
	{id: "update-lost", severity: advice, local: true, polled: true, prominent: true, find: lostUpdates},
	{id: "limit-hits-visitors", severity: risk, command: "edgeproxy client list --limited", local: true, polled: true, grouped: true, find: limitsHitVisitors},
	{id: "php-pages-hidden", severity: risk, command: "edgeproxy requests --status 404", local: true, polled: true, find: func(v *view) []api.Warning { return v.PHPProblems }},
	{id: "htaccess-not-obeyed", severity: advice, command: "edgeproxy route list", local: true, polled: true, find: func(v *view) []api.Warning { return v.IgnoredHtaccess }},
	{id: "route-closes-directory", severity: advice, command: "edgeproxy route list", find: func(v *view) []api.Warning { return ClosedDirectories(v.snap) }},
	{id: "site-in-maintenance", severity: advice, find: sitesInMaintenance},
}

func changesConflict(v *view) (all []api.Warning) {
	for _, app := range slices.Sorted(maps.Keys(v.Conflicts)) {
		all = append(all, api.Warning{App: app, Text: fmt.Sprintf("%s was changed at two POPs at once: %s", app, Names(v.Conflicts[app]))})
	}
	return all
}

// lostUpdates returns one warning for each row, because different POPs may find those of one app.
func lostUpdates(v *view) (all []api.Warning) {
	for _, n := range v.ConflictNotes {
		if !n.IsLostUpdate() {
			continue
		}
		w := api.Warning{App: n.App, Subject: n.Removed.String(), Since: time.UnixMilli(n.Found).UTC(), Text: n.Text,
			Command: "edgeproxy history --id " + shellescape.Quote(n.RemovedID())}
		if n.Removed.Table == "client_rules" { // its id can be a client's address, which the role read must not see
			w.Subject, w.Text, w.Command = "client rules of "+n.Subject(), n.Subject()+": "+n.Text, "edgeproxy history"
		}
		if !slices.ContainsFunc(all, func(other api.Warning) bool { return other.Subject == w.Subject }) {
			all = append(all, w)
		}
	}
	return all
}

// accessChangedTwice returns a risk if a guard was dropped and strangers reach the app, and otherwise advice.
func accessChangedTwice(v *view) (all []api.Warning) {
	pop := guards.POP{Listen: v.Listener.Addr, App: v.Listener.App, Now: v.MeshTime}
	for _, n := range v.ConflictNotes {
		w := api.Warning{App: n.App, Subject: n.Subject(), Since: time.UnixMilli(n.Found).UTC(), Text: n.Text}
		switch {
		case n.IsLostUpdate():
		case n.DropsGuard && guards.IsPublic(v.snap, n.App, pop):
			w.Severity, w.Text = risk, n.Text+"; a guard is gone, and strangers get in now"
			all = append(all, w)
		case !n.DropsGuard || n.Until >= v.MeshTime.UnixMilli():
			all = append(all, w)
		}
	}
	return all
}

func limitsHitVisitors(v *view) (all []api.Warning) {
	for _, f := range v.RateLimits {
		text := "refuses many different clients; raise it, unless they are an attack"
		if f.Hidden {
			text = "refuses requests that carry X-Forwarded-For, and counts all visitors of a proxy as one client; if that proxy is your CDN or load balancer, add its networks and its public address to trusted_forwarders"
		}
		all = append(all, api.Warning{App: f.App, Subject: f.App + " " + f.Route, Text: fmt.Sprintf("%s: the rate limit of %s %s", f.App, f.Route, text)})
	}
	return all
}

func sitesInMaintenance(v *view) (all []api.Warning) {
	for _, s := range v.snap.Services {
		if s.Maintenance {
			text := s.App + " is in maintenance, and answers 503"
			if s.MaintenanceExcept != nil {
				text += " except to " + Names(s.MaintenanceExcept)
			}
			all = append(all, api.Warning{App: s.App, Text: text, Command: "edgeproxy service set " + shellescape.Quote(s.App) + " --maintenance=false"})
		}
	}
	return all
}

// ClosedDirectories returns advice for each site in which a status on an index.php closes an otherwise open directory.
func ClosedDirectories(snap *mesh.Snapshot) (all []api.Warning) {
	for _, s := range snap.Services {
		if sentences := s.Routes.ClosedDirectories(); sentences != nil {
			all = append(all, api.Warning{App: s.App, Text: s.App + ": " + Names(sentences)})
		}
	}
	return all
}
