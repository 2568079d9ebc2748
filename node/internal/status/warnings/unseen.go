package warnings

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/geo/steering"
)

// ReportsOverdue is the time without a report after which a live POP is named. Reports are at most 4 s apart.
const ReportsOverdue = 15 * time.Second

// unseenKinds are the warnings about what can hide an outage.
var unseenKinds = []kind{
	{id: "reports-missing", severity: risk, command: "edgeproxy pop list", polled: true, find: reportsMissing},
	{id: "alert-fails", severity: risk, local: true, polled: true, find: func(v *view) []api.Warning { return v.Alerts }},
	{id: "check-redirected", severity: advice, local: true, polled: true, find: checksRedirected},
}

func reportsMissing(v *view) []api.Warning {
	isStopping := func(name string) bool { p, _ := v.pops.Get(name); return p.State == steering.Stopping }
	pops := slices.DeleteFunc(slices.Clone(v.Unheard), isStopping)
	return warnIf(len(pops) > 0 && v.Readiness.State() != steering.Stopping,
		"POP %s is alive, but its reports do not reach %s, so its clients may fail unseen; %s", Names(pops), v.Self, unheardRemedy(v, pops))
}

// unheardRemedy blames the port only if no connection has been rejected.
func unheardRemedy(v *view, pops []string) string {
	if i := slices.IndexFunc(pops, func(name string) bool { return slices.Contains(v.RejectedKeys, name) }); i >= 0 {
		return fmt.Sprintf("the name %s is bound to another key: if its machine was replaced, stop the new POP, "+
			`run "edgeproxy pop forget %s", and start it again`, pops[i], shellescape.Quote(pops[i]))
	}
	if v.Rejection != "" {
		return v.Self + " is rejected by " + v.Rejection
	}
	return "open TCP port 7947 (sync_addr) between them"
}

// checksRedirected returns advice for each backend. The tracker keeps the first one of an app.
func checksRedirected(v *view) (all []api.Warning) {
	for _, id := range slices.Sorted(maps.Keys(v.Redirects)) {
		if b, ok := v.snap.Backend(id); ok {
			all = append(all, api.Warning{App: b.App, Text: fmt.Sprintf("backend %s passes its health check only by a redirect to %s, "+
				"which a broken app may send too; give --health-check a path that answers 200", id, v.Redirects[id])})
		}
	}
	return all
}
