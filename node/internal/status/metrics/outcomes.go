package metrics

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

var (
	descClients  = desc("app_clients_total", "Connections and HTTP requests at this POP, by outcome.", "app", "outcome")
	descAppFails = desc("app_clients_failing",
		"1 for each POP of the mesh at which clients of the app fail (outage clients-fail), with the most frequent reason.", "pop", "app", "reason")
	descWarning  = desc("warning", "1 for each warning of edgeproxy status, from all POPs. The id is its entry in the troubleshooting page.", "id", "severity", "subject")
	descUnusable = desc("service_unusable", "1 if an app has a listener, but no backend in use or a rule that denies every client.", "app")
)

// outcomes collects what becomes of clients, and the warnings.
func (c *collector) outcomes(out page) {
	for app, counts := range failures.Totals(c.parts.Server, c.parts.Router.Snapshot()) {
		for o, n := range counts {
			if o := outcome.Outcome(o); o != outcome.Cached {
				out.counter(descClients, float64(n), app, o.String())
			}
		}
	}
	for _, f := range c.parts.Outcomes.Failing(time.Now()) {
		if f.FormerApp == "" {
			out.gauge(descAppFails, 1, f.POP, f.App, f.Reason)
		}
	}
	for _, w := range slices.Concat(c.parts.Warnings.List()) {
		out.gauge(descWarning, 1, w.Help, w.Severity, w.Subject)
	}
	for app, w := range c.pop.Unusable() {
		out.gauge(descUnusable, boolValue(w.Text != ""), app)
	}
}
