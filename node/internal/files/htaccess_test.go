package files

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestRoutesAreComparedOncePerSnapshot(t *testing.T) {
	router := route.NewRouter(affinity.NewAddresses(0, 0))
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

func TestAcceptedTopFileEndsOnlyTheOutageAboutADenial(t *testing.T) {
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(mesh.NewSnapshot(mesh.POP{}, mesh.Rows{
		Services:     [][]any{append([]any{"web"}, make([]any, len(mesh.ServiceColumns)-1)...)},
		NamedOptions: [][]any{{"services/web/http", "1.1"}}}, nil), time.Now())
	s, b := &Servers{router: router, memory: fileserver.NewMemory()}, &mesh.Backend{App: "web", Files: t.TempDir(), PHP: "127.0.0.1:9000"}
	s.access.Store(fileserver.NewAccess([]string{b.Files}).ForPHP(nil, true))
	for _, c := range []struct {
		text, accepted string
		isOutage       bool
	}{
		{"Require all denied", "sub/.htaccess", true},
		{"Require all denied", ".htaccess", false},
		{"RewriteEngine On\nRewriteRule ^$ - [F]", "sub/.htaccess", true},
		{"RewriteEngine On\nRewriteRule ^$ - [F]", ".htaccess", false},
		{"Require valid-user", ".htaccess", true},
	} {
		for name, text := range map[string]string{"index.php": "<?php", ".htaccess": c.text} {
			if err := os.WriteFile(filepath.Join(b.Files, name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		s.accepted.Store(&[]string{filepath.Join(b.Files, c.accepted)})
		switch got := s.problemOf(b); {
		case (got != nil) != c.isOutage:
			t.Errorf("%q with %s accepted: the problem is %+v", c.text, c.accepted, got)
		case got != nil && got.Severity != api.Outage:
			t.Errorf("%q: %+v is no outage", c.text, got)
		case got != nil && (got.Command == "edgeproxy route set web / --user NAME") != (c.text == "Require valid-user"):
			t.Errorf("%q: the command is %q", c.text, got.Command)
		}
	}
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
