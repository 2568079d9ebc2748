package files

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func TestRoutesAreComparedOncePerSnapshot(t *testing.T) {
	router := route.NewRouter(route.NewAffinity(0, 0))
	s, b := &Servers{router: router}, &mesh.Backend{App: "web", Files: "/srv"}
	s.accepted.Store(new([]string))
	setRoutes := func(routes string) {
		router.Update(mesh.NewSnapshot(mesh.POP{}, mesh.Rows{
			Services:     [][]any{append([]any{"web"}, make([]any, len(mesh.ServiceColumns)-1)...)},
			NamedOptions: [][]any{{"services/web/http", "1.1"}, {"services/web/restrict_routes", routes}}}, nil), time.Now())
	}
	lines := map[string]int{}
	for i := range 1000 {
		lines[fmt.Sprintf("cache/%d/.htaccess", i)] = 1
	}
	setRoutes("/other status=404")
	names, hasMore := s.firstUnanswered(b, lines)
	if compared := len(s.restrictionsNow().of("web").verdicts); len(names) != maxNamed || !hasMore || compared != maxNamed+1 {
		t.Errorf("%d files were compared to name %d; more: %t", compared, len(names), hasMore)
	}
	setRoutes("/cache status=404")
	if names, _ := s.firstUnanswered(b, lines); names != nil {
		t.Errorf("with a route, these are named: %v", names)
	}
	s.restrictionsNow().of("web").restrictsDir = func(dir string) bool {
		t.Fatalf("%s is compared again", dir)
		return false
	}
	s.firstUnanswered(b, lines)
}

func TestClientRulesAreKeptUntilOneExpires(t *testing.T) {
	now := time.Now()
	r := &restrictions{snap: &mesh.Snapshot{ClientRules: []mesh.ClientRule{{Until: now.Add(time.Hour)}}}}
	client, first := netip.MustParseAddr("192.0.2.1"), r.rulesAt(now)
	if !first.DeniesByDefault(client, "web") || r.rulesAt(now.Add(time.Minute)) != first {
		t.Error("the denial is missing, or the rules were built again")
	}
	if r.rulesAt(now.Add(time.Hour)).DeniesByDefault(client, "web") {
		t.Error("an expired denial is still a guard")
	}
}
