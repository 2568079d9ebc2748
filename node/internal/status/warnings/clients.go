package warnings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

// clientKinds are the warnings about how clients fare. A refused token comes first, because it causes the others.
var clientKinds = []kind{
	{id: "token-expires", severity: risk, extent: api.Total, local: true, polled: true, aboutBackends: true, warnsAhead: true, find: endingTokens},

	{id: "clients-fail", severity: outage, command: "edgeproxy backend list", grouped: true, find: failingClients},
	{id: "backend-fails", severity: outage, extent: api.Partial, local: true, polled: true, grouped: true, find: failingBackends},
	{id: "retry-hides-failures", severity: risk, local: true, polled: true, grouped: true, find: avoidedBackends},
	{id: "check-misses-failures", severity: advice, local: true, polled: true, grouped: true, find: missedBackends},
	{id: "check-misleads", severity: advice, local: true, polled: true, find: misleadingBackends},
	{id: "pages-not-served", severity: advice, local: true, polled: true, find: pagesNotServed},
	{id: "name-lost", severity: outage, extent: api.Partial, command: "edgeproxy history --since 1h", local: true, polled: true, find: lostNames},
	{id: "proxy-header-missing", severity: risk, local: true, polled: true, grouped: true, find: missingProxyHeaders},
	{id: "relay-not-trusted", severity: advice, local: true, polled: true, find: unknownRelays},
	{id: "pop-full", severity: outage, command: "edgeproxy client list", local: true, polled: true, find: fullPOP},
	{id: "requests-wait", severity: risk, command: "edgeproxy backend list", local: true, polled: true, grouped: true, find: waitingRequests},
	{id: "app-overloaded", severity: risk, local: true, polled: true, grouped: true, find: overloadedApps},
	{id: "affinity-keeps-clients-waiting", severity: risk, local: true, polled: true, grouped: true, find: affinityQueues},
	{id: "streams-hold-slots", severity: risk, local: true, polled: true, grouped: true, find: streamsHoldSlots},
	{id: "requests-go-far", severity: advice, local: true, polled: true, find: func(v *view) []api.Warning { return v.far.advice(v) }},
	{id: "out-of-memory", severity: outage, command: "edgeproxy client list", local: true, polled: true, find: outOfMemory},
	{id: "low-memory", severity: risk, command: "edgeproxy client list", local: true, polled: true, find: lowMemory},
}

// failureCommands has the commands that show more about a failure. The other failures are those of an app that
// is up, so that only a probe shows them.
var failureCommands = map[string]string{
	outcome.NoBackend.String():     "edgeproxy backend list",
	outcome.ConnectFailed.String(): "edgeproxy backend list",
	outcome.Closed.String():        "edgeproxy backend list",
	outcome.ServiceFull.String():   "edgeproxy service list",
	outcome.Handshake.String():     "edgeproxy cert list",
	outcome.Denied.String():        "edgeproxy client rules",
	outcome.Limited.String():       "edgeproxy client list",
}

// refusalFilters selects the requests of the failures that "edgeproxy requests --failed" does not list.
var refusalFilters = map[string]string{
	outcome.Rejected.String():   "--status 400",
	outcome.Redirected.String(): "--status 3xx",
	outcome.Denied.String():     "--status 403",
	outcome.Limited.String():    "--status 429",
}

// getsRequests reports whether the POP counts HTTP requests for an app, and not connections.
func getsRequests(v *view, app string) bool {
	site := cmp.Or(v.snap.NamedBy[app], app)
	return v.snap.Service(site).HTTP != "" || v.snap.SiteOf(site) != ""
}

// withRequests adds a line with the command that lists an app's requests, if it gets any.
func withRequests(v *view, app, filter, command string) string {
	if !getsRequests(v, app) {
		return command
	}
	return fmt.Sprintf("%s\nedgeproxy requests --app %s %s --since 15m", command, shellescape.Quote(cmp.Or(v.snap.NamedBy[app], app)), filter)
}

// failingClients returns one warning for each app, with the reason of the POP at which most clients fail. The
// reason is not in the subject, because it changes while an outage lasts.
func failingClients(v *view) (all []api.Warning) {
	for failing := v.currentFailures(); len(failing) > 0; {
		worst := failing[0]
		var sum failures.Failure
		var pops []string
		for ; len(failing) > 0 && failing[0].App == worst.App; failing = failing[1:] {
			f := failing[0]
			if pops = append(pops, f.POP); f.Failed > worst.Failed {
				worst = f
			}
			sum.Served, sum.Failed, sum.Seconds = sum.Served+f.Served, sum.Failed+f.Failed, max(sum.Seconds, f.Seconds)
			sum.Extent = worseExtent(sum.Extent, f.Extent)
			sum.Since = cmp.Or(min(sum.Since, f.Since), sum.Since, f.Since)
			sum.Last = max(sum.Last, cmp.Or(f.Last, uint32(v.now.Unix())))
		}
		slices.Sort(pops)
		worst.Served, worst.Failed, worst.Seconds, worst.Since, worst.Last = sum.Served, sum.Failed, sum.Seconds, sum.Since, sum.Last
		worst.Extent = sum.Extent
		all = append(all, failureWarning(v, worst, pops))
	}
	return all
}

// currentFailures returns the failures of all POPs. It omits those that a change has ended, if the app still fails at another POP.
func (v *view) currentFailures() []failures.Failure {
	all := slices.DeleteFunc(slices.Clone(v.Outcomes.Failing(v.now)), v.isEndedByDrain)
	stillFails := map[string]bool{}
	for _, f := range all {
		stillFails[f.App] = stillFails[f.App] || f.FormerApp == ""
	}
	return slices.DeleteFunc(all, func(f failures.Failure) bool { return f.FormerApp != "" && stillFails[f.App] })
}

// worseExtent returns the extent of an outage at two POPs. An unknown one is never the worse one.
func worseExtent(a, b string) string {
	if b == api.Total {
		return b
	}
	return cmp.Or(a, b)
}

// isEndedByDrain reports whether the failures at a drained POP have ceased. No visitor comes there to end the warning.
func (v *view) isEndedByDrain(f failures.Failure) bool {
	_, isDrained := v.snap.MaintenanceOf(f.POP, v.MeshTime)
	return isDrained && f.Last != 0 && v.now.Sub(time.Unix(int64(f.Last), 0)) > time.Minute
}

// failingBackends returns an outage for each backend that keeps failing clients, and a risk for each that is ejected
// or whose app has lost its clients.
func failingBackends(v *view) []api.Warning {
	all := ejectedBackends(v)
	for _, b := range v.Outcomes.Findings().Backends {
		if slices.ContainsFunc(v.Outliers, func(e *outlier.Ejection) bool { return e.Backend.ID == b.ID }) {
			continue
		}
		cause := b.Cause()
		if b.Reason == outcome.Closed {
			cause = "it breaks their connections without an answer, so it is now the last choice"
		}
		w := api.Warning{App: b.App, Subject: b.ID,
			Text: fmt.Sprintf("%s: the backend %s fails most of its clients, while others serve: %s", cmp.Or(b.App, "(no app)"), b.ID, cause)}
		command, clause, changeCommand := drainCommand(v.snap, b.ID), "", ""
		if !v.hasWorkingBackend(b.App) { // the others belong to another app, and a drain would leave this one without a backend
			command = "edgeproxy backend list"
			clause, changeCommand = switchTo(v, b.App)
		}
		if b.LostClients {
			w.Severity, clause, changeCommand = risk, lostClientsClause(b.App), ""
		}
		w.Text += clause
		w.Command = strings.TrimSpace(withRequests(v, b.App, "--backend "+shellescape.Quote(b.ID), command) + "\n" + changeCommand)
		all = append(all, w)
	}
	return all
}

// hasWorkingBackend reports whether an app has a backend that takes new clients, and does not fail most of them.
func (v *view) hasWorkingBackend(app string) bool {
	failing := v.Outcomes.Findings().Backends
	return mesh.Any(v.snap.OfApp(app), func(b *mesh.Backend) bool {
		return v.canServe(b) && !slices.ContainsFunc(failing, func(f failures.BackendFailure) bool { return f.ID == b.ID })
	})
}

func lostNames(v *view) (all []api.Warning) {
	for _, n := range v.Outcomes.Findings().LostNames {
		all = append(all, api.Warning{App: n.App, Subject: n.Name,
			Text: fmt.Sprintf("%s: clients still ask for %s, which the service had until a change; give it the name again, or undo the change", n.App, n.Name)})
	}
	return all
}

func fullPOP(v *view) []api.Warning {
	found := v.Outcomes.Findings()
	if found.OutOfFiles {
		return warnIf(true, "POP %s is out of file descriptors, so new connections wait or fail; raise LimitNOFILE, or lower max_connections", v.Self)
	}
	return warnIf(found.Full, "POP %s has reached max_connections, so new clients of all apps wait; raise the setting, end idle connections, or add a POP", v.Self)
}
