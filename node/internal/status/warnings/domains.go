package warnings

import (
	"fmt"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
)

func domainFaults(v *view) []api.Warning { return v.DomainFaults }

// domainBypasses warns of guards that do not apply at custom domains. Commands refuse these, but a merge, an undo or SQL can make them.
func domainBypasses(v *view) (all []api.Warning) {
	for i := range v.snap.Services {
		s := &v.snap.Services[i]
		if routes := s.RoutesThatDomainsAvoid(); routes != nil {
			all = append(all, api.Warning{App: s.App, Command: "edgeproxy route list " + shellescape.Quote(s.App),
				Text: fmt.Sprintf("%s: custom domains avoid the guard of the route %s, because it names a host; give it only its path", s.App, human.List(routes, 5))})
		}
	}
	return all
}
