package dispatch_test

import (
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

func TestHTTPAppsAgreesWithIsOnlyTCP(t *testing.T) {
	snap := &mesh.Snapshot{
		Services: []mesh.Service{
			{App: "api", Fallback: "api-spare"},
			{App: "db", Fallback: "db-spare"},
			{App: "web", HTTP: "1.1", SendTo: mesh.Shares{{App: "blue", Parts: mesh.AllParts}}, Fallback: "sorry"},
		},
		NamedBy: map[string]string{"api-spare": "api", "db-spare": "db", "blue": "web", "sorry": "web"},
		Sites:   map[string][]string{"api": {"web"}, "static": {"web"}},
	}
	apps := dispatch.HTTPApps(snap)
	for app, want := range map[string]bool{
		"web": true, "blue": true, "sorry": true, "api": true, "api-spare": true, "static": true, "db": false, "db-spare": false, "other": false, "": false,
	} {
		if isOnlyTCP := dispatch.IsOnlyTCP(snap, app); apps[app] != want || isOnlyTCP == want {
			t.Errorf("%q: in HTTPApps: %v, only TCP: %v; want %v and %v", app, apps[app], isOnlyTCP, want, !want)
		}
	}
}
