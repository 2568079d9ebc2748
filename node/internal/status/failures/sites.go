package failures

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// judgeSites returns the verdict of each site that is not in maintenance.
func judgeSites(sites map[string]*outcome.Site, snap *mesh.Snapshot, now time.Time) map[string]outcome.Verdict {
	all := make(map[string]outcome.Verdict, len(sites))
	for app, site := range sites {
		if v, s := site.Judge(now), snap.Service(app); s.HTTP != "" && !s.Maintenance {
			all[app] = v
			if len(v.Outages) > 0 {
				shares := dispatch.Shares(snap, &s)
				site.UpdateFailingApps(func(app string) bool { return shares[app] > 0 }, now)
			}
		}
	}
	return all
}

// hasNewNoBackend reports whether a site has had its first request that finds no backend at one of its targets.
func hasNewNoBackend(before, sites map[string]outcome.Verdict) bool {
	for app, v := range sites {
		if len(v.NoBackendFor) > len(before[app].NoBackendFor) {
			return true
		}
	}
	return false
}

// HasServedBelow is outcome.Site.HasServedBelow for the site of an app with HTTP.
func (m *Monitor) HasServedBelow(site, path string) bool {
	return m.server.Clients().Of(site).Site.HasServedBelow(path)
}

// withoutFormerApps omits the outages whose app has lost its clients, unless that holds for all.
func withoutFormerApps(all []outcome.Outage) []outcome.Outage {
	if rest := slices.DeleteFunc(slices.Clone(all), func(o outcome.Outage) bool { return o.FailingApp.LostClients() }); len(rest) > 0 {
		return rest
	}
	return all
}

// addOutages adds a failure for each site with an outage, unless the failure of an app explains it. The outage of an app
// that a rule of --match has chosen is that app's, because its site may serve all other visitors.
func (r report) addOutages(sites map[string]outcome.Verdict, snap *mesh.Snapshot, now time.Time) {
	for site, v := range sites {
		if len(v.Outages) == 0 {
			continue
		}
		v.Outages = withoutFormerApps(v.Outages)
		o := v.Outages[0]
		if _, fails := r.failing[o.App]; fails || isChosenByRule(snap, site, o.App) {
			site = o.App
		}
		f, fails := r.failing[site]
		isNew := !fails && len(r.failing) < maxFailing
		replacesRisk := f.FormerApp != "" && !o.FailingApp.LostClients() // two sites can lead to one app
		if isNew || replacesRisk {
			f = Failure{Reason: o.Reason(), Served: o.Served, Failed: o.Failed, Seconds: int(now.Sub(o.Since).Seconds()), target: o.App}
			f.Extent = extent(slices.ContainsFunc(v.Outages, failsMostOfSite))
			if o.FailingApp.LostClients() {
				f.FormerApp = o.FailingApp.Name
			}
		}
		if f.Reason == o.Reason() {
			f.Since, f.Status, f.Place, f.Where = uint32(o.Since.Unix()), o.Status, o.Name, where(v.Outages)
			f.Last = uint32(o.Last.Unix())
			r.failing[site] = f
		}
	}
}

// isChosenByRule reports whether a rule of the site, or of one of its targets, leads to the app.
func isChosenByRule(snap *mesh.Snapshot, site, app string) bool {
	return slices.ContainsFunc(dispatch.All(snap, new(snap.Service(site))), func(w dispatch.Way) bool {
		return app != w.Target.App && w.Target.Match.Names(app)
	})
}

func failsMostOfSite(o outcome.Outage) bool { return o.Part == outcome.Part{} && o.Failed > o.Served }

// where names the first place. If that is a path, it adds the other paths.
func where(all []outcome.Outage) string {
	var names, segments []string
	for i, o := range all {
		segment, _, _ := strings.Cut(strings.TrimPrefix(o.Name, "/"), "/")
		if i > 0 && (!all[0].IsPath() || !o.IsPath() || slices.Contains(segments, segment)) {
			continue
		}
		if o.Writes {
			o.Name = "writes to " + cmp.Or(o.Name, "the site")
		}
		names, segments = append(names, o.Name), append(segments, segment)
	}
	return human.List(names, 3)
}
