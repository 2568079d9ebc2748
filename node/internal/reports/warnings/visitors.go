package warnings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/outcome"
	"github.com/edgeproxy/edgeproxy/internal/text/shellword"
	"github.com/edgeproxy/edgeproxy/internal/text/timetext"
	"github.com/edgeproxy/edgeproxy/node/internal/reports/outcomes"
)

// failureWarning returns the warning about the sum of an app's failures at these POPs.
func failureWarning(v *view, f outcomes.Failure, pops []string) api.Warning {
	w := api.Warning{App: f.App, Subject: cmp.Or(f.App, "default listener"), Command: failureCommand(v, f)}
	where, period := Names(pops), fmt.Sprint(f.Seconds, " s")
	if f.Where != "" {
		where += " for " + f.Where
	}
	if f.Seconds > 120 {
		period = (time.Duration(f.Seconds) * time.Second).String()
	}
	w.Text = fmt.Sprintf("%s: %d of %d clients failed at %s in the last %s: %s", w.Subject, f.Failed, f.Failed+f.Served, where, period, outcome.Cause(f.Reason))
	if f.Reason == outcome.ByApp || f.Reason == outcome.ByPOP {
		w.Text += fmt.Sprint(" with status ", f.Status)
	}
	if f.Since != 0 {
		w.Since = time.Unix(int64(f.Since), 0).UTC()
		w.Text += "; it began at " + timetext.Format(w.Since)
		if id, before := v.POP.ChangeBefore(w.Since); id != "" {
			w.Text += fmt.Sprintf(", %s after the change %s", before, id)
		}
	}
	return w
}

func failureCommand(v *view, f outcomes.Failure) string {
	app, filter := shellword.Quote(f.App), cmp.Or(refusalFilters[f.Reason], "--failed")
	command := cmp.Or(failureCommands[f.Reason], "edgeproxy probe "+app)
	if f.App == "" {
		return cmp.Or(failureCommands[f.Reason], "edgeproxy backend list")
	} else if f.Reason == outcome.ByPOP {
		command = "edgeproxy service show " + app
	}
	if f.Status >= 300 {
		filter = fmt.Sprint("--status ", f.Status)
	}
	if strings.HasPrefix(f.Place, "/") {
		filter += " --path " + shellword.Quote(strings.TrimSuffix(f.Place, "*"))
	} else if f.Place != "" {
		filter += " --host " + shellword.Quote(f.Place)
	}
	if command = withRequests(v, f.App, filter, command); f.Status/100 == 4 {
		command += "\n" + acceptCommand(f.App)
	}
	return command
}

func acceptCommand(app string) string {
	return "edgeproxy service accept " + shellword.Quote(app) + "  # if this is intended"
}

func pagesNotServed(v *view) (all []api.Warning) {
	for app, site := range v.Outcomes.Findings().Sites {
		text := "the site has had requests, but has served no visitor yet"
		if site.Gone != nil {
			text = "visitors still ask for " + Names(site.Gone) + ", and have got status 404 for over a day; add a route with --redirect or --status 410"
		}
		if site.Gone != nil || site.Unserved && !hasFailure(v, app, 0) {
			all = append(all, api.Warning{App: app, Text: app + ": " + text, Command: withRequests(v, app, "--status 4xx", acceptCommand(app))})
		}
	}
	return all
}

// hasFailure reports whether clients-fail names an app: with this status, or for 0 with any.
func hasFailure(v *view, app string, status int) bool {
	return slices.ContainsFunc(v.Outcomes.Failing(v.now), func(f outcomes.Failure) bool { return f.App == app && (status == 0 || f.Status == status) })
}
