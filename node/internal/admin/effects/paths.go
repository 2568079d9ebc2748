package effects

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// outcome is what happens to the clients of one path. A service without routes has only the path /.
type outcome struct {
	guard    httproute.Guard
	limited  bool   // by a rate limit
	app      string // that they are sent to; "" if a route answers them
	failure  string // why they are not served; "" if they are
	remedy   string // for the failure
	missing  string // the app without backends, if that is the failure
	fallback string // the app that serves them, if only the fallback can
	caveat   string // when they are not served, if the rows cannot tell
	fault    string // the POPs that do not serve them although the rows are right, and why

	awaitsBackend bool // the missing backend is no mistake yet
}

// comparePaths reports the paths of an app's service whose clients have another outcome.
func (c *comparison) comparePaths(app string) {
	old, now := c.Before.Service(app), c.After.Service(app)
	if now.Maintenance && !old.Maintenance {
		c.noteOpenStreams(app, "go on during maintenance", appsWithClients(&old))
	}
	places := c.after.entryPoints(app)
	if places == nil {
		return
	}
	oldTable, newTable, isNew := httproute.NewTable(old.Routes), httproute.NewTable(now.Routes), c.before.entryPoints(app) == nil
	for _, sentence := range httproute.Replacements(old.Routes, now.Routes) {
		c.say(false, "%s: %s", app, sentence)
	}
	c.compareClosedDirectories(&old, &now)
	c.compareOpenedPaths(&now, oldTable, newTable)
	c.noteUncopiedHeaders(&old, &now, oldTable)
	var effects []effect
	var withdrawn []string // the apps behind a login that refuses some of its earlier clients
	paths := map[effect][]httproute.Pattern{}
	for _, p := range dispatch.SamplePaths(&old, &now) {
		path := p.SampleBelow()
		was, is := oldTable.Match(p.Host, path), newTable.Match(p.Host, path)
		from, to := outcome{}, c.after.outcome(&now, is)
		if !isNew {
			from = c.before.outcome(&old, was)
		}
		similar := ""
		if to.missing != "" && to.missing != app && to.failure != from.failure {
			similar = c.reportMissing(to.missing)
			to.remedy += similar
		}
		hadNoClients := isNew || from.missing != ""
		lacksBackend := to.missing != "" || to.fallback != ""
		to.awaitsBackend = c.IsStep && lacksBackend && hadNoClients && similar == ""
		if from.failure != "" && to.failure == "" {
			to.fault = c.lastingFault(&old, &now)
		}
		if from.app != to.app && c.before.isOnlyLoginServer(&old, to.app) {
			from.guard = httproute.Guard{} // it has protected another app, and login pages must be open
		}
		if from.app != "" && is.WithdrawsLogin(&was) {
			withdrawn = append(withdrawn, from.app, cmp.Or(was.OtherApp(), from.app))
		}
		found := append(differences(from, to, was.LosesRoute(now.Routes)), loginDifferences(app, &was, &is)...)
		if !isNew && to.app != "" && to.failure == "" {
			found = append(found, c.ruleDifferences(app, cmp.Or(from.app, app), to.app)...)
		}
		for _, e := range found {
			if paths[e] == nil {
				effects = append(effects, e)
			}
			if !slices.ContainsFunc(paths[e], func(outer httproute.Pattern) bool { return outer.Contains(p) }) {
				paths[e] = append(paths[e], p)
			}
		}
	}
	for _, e := range effects {
		where := join(places)
		if len(old.Routes)+len(now.Routes) > 0 {
			where = "the path " + join(paths[e]) + " of " + app
		}
		c.say(e.isWarning, "%s%s%s", e.before, where, e.after)
	}
	c.noteOpenStreams(app, "keep their old login", withdrawn)
	c.noteOpenHosts(&old, &now, newTable)
}

// lastingFault returns the POPs that serve no name of a service, and the fault of the first, or "". A change of the
// service's listeners or certificate may mend it.
func (c *comparison) lastingFault(old, now *mesh.Service) string {
	listensAlike := old.Mode == now.Mode && old.Cert == now.Cert && slices.Equal(old.Listen, now.Listen) && slices.Equal(old.SNI, now.SNI)
	if !listensAlike || c.after.pop.Faults == nil {
		return ""
	}
	var pops []string
	var first string
	for _, f := range c.after.pop.Faults() {
		if f.App == now.App && f.Listen != "" && !f.Partial && f.Kind != mesh.FaultOrderPending {
			pops, first = append(pops, f.POP), cmp.Or(first, f.String())
		}
	}
	if pops == nil {
		return ""
	}
	return "POP " + join(slices.Compact(slices.Sorted(slices.Values(pops)))) + ": " + first
}

// noteOpenStreams adds a note with the commands that end a site's streams to some apps, if there are any apps.
func (c *comparison) noteOpenStreams(site, state string, apps []string) {
	var commands []string
	for _, app := range slices.Compact(slices.Sorted(slices.Values(apps))) {
		commands = append(commands, "edgeproxy client end --all-pops --app "+shellescape.Quote(app))
	}
	if commands != nil {
		c.say(false, "%s: open WebSockets and streams %s; to end them: %s", site, state, strings.Join(commands, "; "))
	}
}

// appsWithClients returns the app of a site, and the targets to which its routes send clients.
func appsWithClients(site *mesh.Service) []string {
	apps := []string{site.App}
	for _, r := range site.Routes.Leading() {
		apps = append(apps, r.Target())
	}
	return apps
}

// noteOpenHosts adds a note for each route that newly restricts a path at only some hosts.
func (c *comparison) noteOpenHosts(old, now *mesh.Service, newTable *httproute.Table) {
	for _, r := range now.Routes {
		if r.Host == "" || !r.Has(httproute.Closes) || old.Routes.Find(r.Pattern).Has(httproute.Closes) {
			continue
		}
		if open := openHosts(now, newTable, r.Pattern); open != nil {
			c.say(false, "%s: the path %s stays open at %s; to restrict it at all hosts, set the route without a host",
				now.App, httproute.Pattern{Path: r.Path, Endings: r.Endings}, join(open))
		}
	}
}

// openHosts returns the hosts of a site at which every client reaches what a route restricts at its own host.
func openHosts(site *mesh.Service, table *httproute.Table, p httproute.Pattern) (open []string) {
	own, hosts := table.Match(p.Host, p.Sample()), site.SNI
	if len(hosts) == 0 {
		hosts = []string{"*"}
	}
	for _, host := range hosts {
		d := table.Match(host, p.Sample())
		isSameApp := own.Status != 0 || cmp.Or(d.To, site.App) == cmp.Or(own.To, site.App)
		switch {
		case d.Has(httproute.Closes), d.Redirect != "", d.Status != 0, !isSameApp:
		case host == "*":
			open = append(open, "all other hosts")
		default:
			open = append(open, host)
		}
	}
	return open
}

// outcome follows a request through the steps of the proxy.
func (s *state) outcome(site *mesh.Service, d httproute.Decision) outcome {
	o := outcome{guard: d.Guard(), limited: len(d.Limits) > 0}
	way := dispatch.To(s.Snapshot, site, d.To)
	if d.Redirect == "" && d.Status == 0 {
		o.app = way.Target.App
	}
	isAtSharedListener := len(site.Listen) == 0 && s.pop.Listener.App != site.App
	if isAtSharedListener && s.app(site.App).ignoresSplit {
		way.Apps = []dispatch.App{{Name: site.App}}
	}
	inMaintenance := dispatch.Maintenance(s.Snapshot, site, way.Target)
	switch {
	case s.denials.Of(site.App) != nil || d.To != "" && s.denials.Of(d.To) != nil:
		o.failure, o.remedy = "no rule allows any, so all clients are refused now", "add exceptions with: edgeproxy client allow"
	case inMaintenance != nil && !d.PassesMaintenance():
		o.failure = subject(inMaintenance[0].App) + " is in maintenance"
		if inMaintenance[0].Except != nil {
			o.failure += " except for " + strings.Join(inMaintenance[0].Except, ", ")
		}
	case d.Redirect == "" && d.Status == 0:
		s.findBackend(way, &o)
	}
	for _, login := range d.Logins {
		if server, ok := login.Proof.(*httproute.LoginServer); ok && o.failure == "" {
			s.findBackend(dispatch.ToLoginServer(s.Snapshot, site, server.App), &o)
		}
	}
	if o.failure == "" && d.OtherApp() != "" {
		d.UseOtherApp()
		if other := s.outcome(site, d); other.failure != "" {
			return other
		}
	}
	return o
}

// findBackend sets the failure of an outcome unless a backend can take the clients of a way.
func (s *state) findBackend(way dispatch.Way, o *outcome) {
	app, served := way.Serving(func(app string) bool { return s.app(app).usable > 0 })
	primaries := s.app(app.Name).usable - s.app(app.Name).standbys
	if owner, ok := s.BackendService(app.Name); ok && owner.Checks == mesh.ChecksPrimary && primaries > 1 {
		o.caveat = "several backends of " + app.Name + " pass the check for a primary"
	}
	if app.IsFallback {
		o.fallback = app.Name
	}
	if o.failure, o.remedy = app.Cause, app.Remedy; served || o.failure != "" {
		return
	}
	regular := way.Regular()
	o.failure, o.remedy = fmt.Sprintf("app %q has no backend that can serve", join(regular)), `"edgeproxy backend list" shows why`
	if s.app(way.Site.App).ignoresSplit && len(way.Site.Listen) == 0 {
		o.remedy = "a listener for several apps ignores --to and --fallback, so give " + way.Site.App + " its own with --listen"
	} else if all, _ := s.count(regular...); all == 0 {
		o.missing, o.remedy = regular[0], "add one with --app "+shellescape.Quote(regular[0])
	}
}

// effect is a sentence with a gap for the paths that it is about.
type effect struct {
	isWarning     bool
	before, after string
}

// differences returns the effects on one path. losesRoute says that the route which has served it is gone.
func differences(from, to outcome, losesRoute bool) (all []effect) {
	switch {
	case to.failure != "" && to.failure != from.failure:
		all = append(all, effect{!to.awaitsBackend, "clients of ", strings.TrimSuffix(fmt.Sprintf(" are not served: %s; %s", to.failure, to.remedy), "; ")})
	case to.fallback != "" && to.fallback != from.fallback:
		isLoss := from.failure == "" && !to.awaitsBackend
		all = append(all, effect{isLoss, "clients of ", " are served now only by the fallback " + to.fallback + ": no other backend is usable"})
	case to.caveat != "" && to.caveat != from.caveat:
		all = append(all, effect{false, "clients of ", " get no backend if " + to.caveat})
	case to.fault != "":
		all = append(all, effect{false, "clients of ", " still fail at " + to.fault})
	case to.failure == "" && (from.failure != "" || to.fallback != from.fallback || to.caveat != from.caveat):
		all = append(all, effect{false, "clients of ", " are served now"})
	}
	if losesRoute && from.app != "" && to.app != from.app {
		all = append(all, effect{true, "clients of ", " no longer reach app " + from.app + ": no route leads there"})
	}
	if from.limited && !to.limited {
		all = append(all, effect{false, "", " has no rate limit now"})
	}
	was, is := from.guard, to.guard
	switch {
	case was == is:
	case is == httproute.Guard{}:
		all = append(all, effect{true, "", " is now open to everyone; before: " + was.String()})
	case was.String() == is.String():
		all = append(all, effect{false, "", " has another password"})
	case was == httproute.Guard{}:
		all = append(all, effect{false, "", " now " + is.String()})
	default:
		all = append(all, effect{is.Lacks(was), "", " now " + is.String() + "; before: " + was.String()})
	}
	return all
}
