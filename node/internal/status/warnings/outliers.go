package warnings

import (
	"cmp"
	"fmt"
	"slices"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
	"github.com/edgeproxy/edgeproxy/proxy/retry"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

// ejectedBackends returns a risk for each outlier. If clients fail all the same, that is another warning.
func ejectedBackends(v *view) (all []api.Warning) {
	for _, e := range v.Outliers {
		id := e.Backend.ID
		all = append(all, api.Warning{Severity: risk, App: e.Backend.App, Subject: id, Since: e.Since.UTC(),
			Command: withRequests(v, e.Backend.App, "--backend "+shellescape.Quote(id), "edgeproxy backend list"),
			Text:    fmt.Sprintf("%s: the backend %s is ejected: %s; other backends get its clients until it works again", cmp.Or(e.Backend.App, "(no app)"), id, e.Why())})
	}
	return all
}

// avoidedBackends names each backend whose failures the option retry hides. A single error is only advice.
func avoidedBackends(v *view) (all []api.Warning) {
	for _, f := range v.Avoided {
		b, exists := v.snap.Backend(f.Backend)
		isEjected := slices.ContainsFunc(v.Outliers, func(e *outlier.Ejection) bool { return e.Backend.ID == f.Backend })
		if !exists || !b.Routable() || isEjected || !v.hasRetryTarget(b, f) {
			continue
		}
		subject := fmt.Sprintf("%s: the backend %s ", b.App, b.ID)
		w := api.Warning{App: b.App, Subject: b.ID, Since: f.Since.UTC(),
			Text: subject + requestlog.Escape(f.String()), PathlessText: subject + f.WithoutPaths().String()}
		w.Command = withRequests(v, b.App, "--backend "+shellescape.Quote(b.ID), "edgeproxy backend list")
		if !f.IsLasting {
			w.Severity = advice
		}
		all = append(all, w)
	}
	return all
}

// hasRetryTarget reports whether another backend can serve what b fails. A retry stays in its app, but a finding may rest
// on the successes of another app of the site. Unless a retry has worked, a backend with a finding of its own does not count.
func (v *view) hasRetryTarget(b *mesh.Backend, f retry.Finding) bool {
	hasWorked := f.SparesWrites
	return mesh.Any(v.snap.OfApp(b.App), func(other *mesh.Backend) bool {
		failsToo := slices.ContainsFunc(v.Avoided, func(g retry.Finding) bool { return g.Backend == other.ID && g.IsLasting })
		return other.ID != b.ID && v.canServe(other) && (hasWorked || !failsToo)
	})
}

func (v *view) countOutliers(app string) (n int) {
	for _, e := range v.Outliers {
		if e.Backend.App == app {
			n++
		}
	}
	return n
}

// misleadingBackends returns advice for each backend that serves visitors and fails the POP's own request.
func misleadingBackends(v *view) (all []api.Warning) {
	const text = "%s: the backend %s serves visitors, but fails the POP's own GET / (%s), so it is never ejected and quiet outages are missed; " +
		"let it admit the user agent edgeproxy-health"
	for _, m := range v.Misleading {
		all = append(all, api.Warning{App: m.App, Subject: m.ID, Text: fmt.Sprintf(text, m.App, m.ID, m.Cause),
			Command: "edgeproxy service accept " + shellescape.Quote(m.Site) + "  # afterwards, to try again at once"})
	}
	return all
}
