package warnings

import (
	"cmp"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// missedBackends names each backend that fails visitors and passes the POP's own request. A stranger can cause that,
// so it is a risk only beside an outage. Otherwise it is advice, and only if a page fails that was served before.
func missedBackends(v *view) (all []api.Warning) {
	const text = "%s: the backend %s fails visitors but passes the POP's own GET %s, so it is not ejected; " +
		"if other backends work, a health check of a failing page moves the visitors there"
	for _, m := range v.Missed {
		b := m.Backend
		path, _, _ := strings.Cut(m.Check.Path, "?") // a query can have a token, and alerts get the text
		w := api.Warning{App: b.App, Subject: b.ID, Text: fmt.Sprintf(text, b.App, b.ID, cmp.Or(path, "/"))}
		if !hasOption(v.snap, cmp.Or(v.snap.NamedBy[b.App], b.App), gainsNothingFromRetry) {
			w.Text += "; so does --retry, if any backend can serve any request and a GET may run twice"
		}
		w.Command = checkCommand(v.snap, m, outcome.FailedPage{Path: "/health"}) + "  # use a path that fails with the app"
		if m.Page.Path != "" {
			w.PathlessText, w.PathlessCommand = w.Text, w.Command
			w.Command = checkCommand(v.snap, m, m.Page) + "  # if that page is cheap and changes nothing"
		}
		if v.hasOutage(b) {
			w.Severity = risk
		} else if m.Page.Path == "" {
			continue
		}
		all = append(all, w)
	}
	return all
}

// gainsNothingFromRetry reports whether a service has --retry already, or has sessions, which that option does not move.
func gainsNothingFromRetry(s mesh.Service) bool {
	return s.Retry || s.AffinityCookie || s.AffinityKey != ""
}

// hasOutage reports whether this POP warns of a backend, or of the clients of a service that leads to it.
func (v *view) hasOutage(b *mesh.Backend) bool {
	service := cmp.Or(v.snap.NamedBy[b.App], b.App)
	apps := append([]string{b.App, service}, v.snap.Sites[service]...)
	isOfApp := func(f failures.Failure) bool { return f.POP == v.Self && slices.Contains(apps, f.App) }
	isOfBackend := func(f failures.BackendFailure) bool { return f.ID == b.ID }
	return slices.ContainsFunc(v.Outcomes.Failing(v.now), isOfApp) || slices.ContainsFunc(v.Outcomes.Findings().Backends, isOfBackend)
}

// checkCommand returns the command that checks a page. It changes the service if the backend has its check from there.
func checkCommand(snap *mesh.Snapshot, m monitor.Missed, page outcome.FailedPage) string {
	b, check := m.Backend, shellescape.Quote(checkOfPage(snap, m, page).String())
	if service, exists := snap.BackendService(b.App); exists && reflect.DeepEqual(b.Check, service.Check) {
		return fmt.Sprintf("edgeproxy service set %s --health-check %s", shellescape.Quote(service.App), check)
	}
	return setCommand(snap, b.ID) + " --health-check " + check
}

// checkOfPage returns a check with the timing of the present one. Each 4xx passes, so that a login, a rate limit or the
// removal of the page takes no working backend down.
func checkOfPage(snap *mesh.Snapshot, m monitor.Missed, page outcome.FailedPage) mesh.Check {
	c := m.Check
	check := mesh.Check{Kind: mesh.CheckHTTP, Path: page.Path, Host: c.Host, From: http.StatusOK, Below: http.StatusInternalServerError,
		Interval: c.Interval, Timeout: max(c.Timeout, mesh.DefaultCheck.Timeout), Rise: c.Rise, Fall: c.Fall}
	getsVisitorsHost := m.Backend.Endpoint().HostHeader() == ""
	if getsVisitorsHost && page.Host != monitor.Target(snap, m.Backend, check).Check.Host {
		check.Host = cmp.Or(c.Host, page.Host)
	}
	return check
}
