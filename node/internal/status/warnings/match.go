package warnings

import (
	"fmt"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/match"
)

func brokenRules(v *view) (all []api.Warning) {
	for i := range v.snap.Services {
		s := &v.snap.Services[i]
		for _, text := range BrokenRules(v.snap, s) {
			all = append(all, api.Warning{App: s.App, Subject: text, Text: text})
		}
	}
	return all
}

// BrokenRules describes the rules of a service's --match that cannot work as the operator expects.
func BrokenRules(snap *mesh.Snapshot, s *mesh.Service) (texts []string) {
	for _, r := range dispatch.ActiveRules(s) {
		if block := dispatch.Matched(snap, dispatch.To(snap, s, ""), r.App).Apps[0].Block; block.Cause != "" {
			texts = append(texts, fmt.Sprintf("%s: requests that meet the rule '%s' get 503: %s", s.App, r.Text, block))
		}
		if r.Kind == match.Header && isReplaced(snap, s, r.Name) {
			const text = "%s: the rule '%s' does not apply where routes set, remove or copy that header, because it would read the client's forged value; name another header"
			texts = append(texts, fmt.Sprintf(text, s.App, r.Text))
		}
	}
	return texts
}

// isReplaced reports whether a site that leads to the service has a route that replaces a request header.
func isReplaced(snap *mesh.Snapshot, s *mesh.Service, header string) bool {
	replaces := func(site string) bool { return snap.Service(site).Routes.ReplacesHeader(header) }
	return slices.ContainsFunc(snap.Sites[s.App], replaces) || dispatch.UserHeadersOf(snap, s.ServingApps()...).Has(header)
}
