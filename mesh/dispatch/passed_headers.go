package dispatch

import (
	"path"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// PassedHeaders takes names of request headers by app. It returns, by service with HTTP, the sorted names that reach
// their app on some path, because no route of that service sets or removes them.
func PassedHeaders(snap *mesh.Snapshot, byApp map[string][]string) map[string][]string {
	bySite, hasNames := map[string][]string{}, func(app string) bool { return len(byApp[app]) > 0 }
	for i := range snap.Services {
		s := &snap.Services[i]
		if s.HTTP == "" || snap.Closed[s.App] != "" || !slices.ContainsFunc(Reached(snap, s), hasNames) {
			continue
		}
		var names []string
		for _, d := range forwardingDecisions(s) {
			for _, app := range To(snap, s, d.To).Open() {
				names = append(names, slices.DeleteFunc(slices.Clone(byApp[app]), d.ReplacesHeader)...)
			}
		}
		if len(names) > 0 {
			bySite[s.App] = slices.Compact(slices.Sorted(slices.Values(names)))
		}
	}
	return bySite
}

// forwardingDecisions returns a decision for / and for each route of a site, unless the POP responds there itself.
func forwardingDecisions(site *mesh.Service) (all []httproute.Decision) {
	table := httproute.NewTable(site.Routes)
	for _, r := range append(httproute.List{{Path: "/"}}, site.Routes...) {
		sample := r.Sample()
		if !r.Exact && r.Endings == "" {
			sample = path.Join(sample, "*") // no exact route has that path
		}
		if d := table.Match(r.Host, sample); d.Redirect == "" && d.Status == 0 {
			if all = append(all, d); d.OtherApp() != "" {
				d.UseOtherApp()
				all = append(all, d)
			}
		}
	}
	return all
}
