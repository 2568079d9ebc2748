package warnings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// recentFailure is the age up to which failures seem to go on. A warning names the time of an older one, because
// it lasts until visitors are served, and none may have come.
const recentFailure = 10 * time.Second

// failureWarning returns the warning about the sum of an app's failures at these POPs.
func failureWarning(v *view, f failures.Failure, pops []string) api.Warning {
	w := api.Warning{App: f.App, Subject: cmp.Or(f.App, "default listener"), Extent: f.Extent, Cause: v.causeOfFailure(f)}
	var began, changeCommand string
	if f.Since != 0 {
		w.Since = time.Unix(int64(f.Since), 0).UTC()
		var change string
		change, changeCommand = changeBefore(v, f, w.Cause != "")
		began = "; it began at " + human.Time(w.Since) + change
	}
	if last := time.Unix(int64(f.Last), 0); f.Last != 0 && v.now.Sub(last) > recentFailure {
		began += "; the last failure was at " + human.Time(last)
	}
	if f.FormerApp != "" {
		w.Severity, w.Extent = risk, ""
		began += lostClientsClause(f.FormerApp)
	}
	describe := func(f failures.Failure) (text, command string) {
		return w.Subject + ": " + failureText(v, f, pops) + began, strings.TrimSpace(failureCommand(v, f) + "\n" + changeCommand)
	}
	w.Text, w.Command = describe(f)
	if where := hiddenPlace(v, f); where != "" {
		f.Place, f.Where = "", where
		w.PathlessText, w.PathlessCommand = describe(f)
	}
	return w
}

// lostClientsClause explains why the failures of an app are only a risk.
func lostClientsClause(app string) string {
	return "; a change has since taken the clients off app " + app
}

// hiddenPlace returns the words that replace a place whose name visitors have chosen, or else "".
func hiddenPlace(v *view, f failures.Failure) string {
	hasName := func(s mesh.Service) bool { return slices.Contains(s.SNI, f.Place) }
	switch {
	case strings.HasPrefix(f.Place, "/"):
		return "some paths"
	case f.Place != "" && !slices.ContainsFunc(v.snap.Services, hasName):
		return "one host name"
	}
	return ""
}

func failureText(v *view, f failures.Failure, pops []string) string {
	unit, where, period, cause := "clients", Names(pops), fmt.Sprint(f.Seconds, " s"), f.Cause()
	if f.Reason == outcome.ByApp || f.Reason == outcome.ByPOP {
		cause += fmt.Sprint(" with status ", f.Status)
	}
	if f.Where == failures.HomeChecks {
		return fmt.Sprintf("the checks of / fail at POP %s: %s", where, cause)
	}
	if getsRequests(v, f.App) && f.Reason != outcome.Handshake.String() {
		unit = "requests"
	}
	if f.Where != "" {
		where += " for " + f.Where
	}
	if f.Seconds > 120 {
		period = (time.Duration(f.Seconds) * time.Second).String()
	}
	return fmt.Sprintf("%d of %d %s failed at %s in the last %s: %s", f.Failed, f.Failed+f.Served, unit, where, period, cause)
}

func failureCommand(v *view, f failures.Failure) string {
	app, filter := shellescape.Quote(f.App), cmp.Or(refusalFilters[f.Reason], "--failed")
	command := cmp.Or(failureCommands[f.Reason], probeCommand(v.snap, f.App))
	if f.App == "" {
		return cmp.Or(failureCommands[f.Reason], "edgeproxy backend list")
	} else if f.Reason == outcome.ByPOP {
		command = "edgeproxy service show " + app
	}
	if f.IsOfCalls() { // "requests" knows only the HTTP status
		return "edgeproxy backend list"
	}
	if f.Status >= 300 {
		filter = fmt.Sprint("--status ", f.Status)
	}
	if strings.HasPrefix(f.Place, "/") {
		filter += " --path " + shellescape.Quote(strings.TrimSuffix(f.Place, "*"))
	} else if f.Place != "" {
		filter += " --host " + shellescape.Quote(f.Place)
	}
	if command = withRequests(v, f.App, filter, command); f.Status/100 == 4 {
		command += "\n" + acceptCommand(f.App)
	}
	return command
}

// probeCommand returns the command that tries an app. A probe cannot cause a replay, so it reaches no target of one.
func probeCommand(snap *mesh.Snapshot, app string) string {
	if s := snap.Service(cmp.Or(snap.NamedBy[app], app)); dispatch.GetsOnlyReplays(snap, &s) {
		return "edgeproxy backend list"
	}
	return "edgeproxy probe " + shellescape.Quote(app)
}

func acceptCommand(app string) string {
	return "edgeproxy service accept " + shellescape.Quote(app) + "  # if this is intended"
}

func pagesNotServed(v *view) (all []api.Warning) {
	const gone = "%s: visitors still ask for %s, and have got status 404 for over a day; add a route with --redirect or --status 410"
	for app, site := range v.Outcomes.Findings().Sites {
		w := api.Warning{App: app, Text: app + ": the site has had requests, but has served no visitor yet"}
		if site.Gone != nil {
			w.Text, w.PathlessText = fmt.Sprintf(gone, app, Names(site.Gone)), fmt.Sprintf(gone, app, "some paths")
		}
		isOfApp := func(f failures.Failure) bool { return f.App == app }
		isExplained := slices.ContainsFunc(v.Outcomes.Failing(v.now), isOfApp) || v.Router.IsAllAsleep(app)
		if site.Gone != nil || site.Unserved && !isExplained {
			w.Command = withRequests(v, app, "--status 4xx", acceptCommand(app))
			if site.Gone == nil { // all its requests have failed, with any status
				w.Command = "edgeproxy requests --app " + shellescape.Quote(app) + "\n" + acceptCommand(app)
			}
			all = append(all, w)
		}
	}
	return all
}
