package warnings

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/conflicts"
	"github.com/edgeproxy/edgeproxy/mesh"
)

func TestWhichWaysBypassARestriction(t *testing.T) {
	for _, c := range []struct {
		web, side string // their routes
		want      int
	}{
		{"/admin allow=DE", "/ to=web", 1},
		{"/admin allow=DE", "/ to=web\n/admin status=404", 0},
		{"/admin allow=DE", "/ to=web allow=BR", 1}, // web itself is open beyond BR
		{"/admin allow=DE", "/blog to=web", 0},
		{"/admin allow=DE", "/admin/x to=web", 1},
		{"/admin allow=DE\n/v2 to=web strip", "", 1},
		{"/api to=api\n/api/admin allow=DE\n/auth to=api", "", 0},
		{"/api to=api strip\n/api/admin allow=DE", "/admin to=api", 1},
		{"/api to=api strip\n/api/admin allow=DE", "/public to=api", 0},
		{"/metrics status=404\n/api to=api", "/ to=api", 0},
		{"/tool to=tool strip allow=DE", "/tool to=tool strip", 1},
		{"/ rate_limit=99/1s\n/login rate_limit=1/1m\n/v2 to=web strip", "", 1},
		{"/ rate_limit=99/1s\n/admin allow=DE\n/v2 to=web strip", "", 1},
		{"/login rate_limit=1/1m", "/ to=web\n/login rate_limit=1/1m", 0},
		{"/admin allow=DE\n/v2 to=web rewrite=/api", "", 0},
		{"/admin allow=DE\n/ping to=web rewrite=/admin/ping", "", 1},
		{"/api/keys allow=DE\n/v2 to=web rewrite=/api", "", 1},
		{"/api/keys allow=DE\n=/v2 to=web rewrite=/api", "", 0},
		{"/api/keys allow=DE\n/v2 to=web rewrite=/api\n/v2/keys status=404", "", 0},
		{"/a to=api rewrite=/x allow=DE\n/b to=api rewrite=/y", "", 0},
		{"/*.log status=404\n/v2 to=web rewrite=/api\n/v3 to=web strip", "", 0},
		{"/*.log status=404\n/last to=web rewrite=/a.log", "", 1},
		{"/up/*.php status=404\n/media to=web rewrite=/up", "", 1},
		{"/up/*.php status=404\n/media to=web rewrite=/up\n/media/*.php status=404", "", 0},
		{"/*.log,sql allow=DE", "/ to=web\n/*.log status=404", 1},
		{"/admin forward_auth=sso/", "/ to=web", 1},
		{"/ forward_auth=sso/", "/ to=web forward_auth=sso/", 0},
		{"/ forward_auth=side/\n/oauth2 to=side forward_auth=off", "", 0}, // the portal is public
		{"/admin" + clientCA(90), "/ to=web", 1},
		{"/admin" + clientCA(90), "/blog to=web", 0},
		{"/ rate_limit=99/1s", "/ to=web", 0},
		{"/ allow=DE\n/hook allow=off\n/api to=api strip", "", 0},
	} {
		var p fakePOP
		p.addService("web", ":80", "http", "1.1", "restrict_routes", c.web)
		p.addService("side", ":81", "http", "1.1", "restrict_routes", c.side)
		if got := Bypasses(mesh.NewSnapshot(mesh.POP{}, p.rows, nil)); len(got) != c.want {
			t.Errorf("%q beside %q: %v", c.web, c.side, got)
		}
	}
}

func TestADroppedGuardIsARiskWhileStrangersGetIn(t *testing.T) {
	const fresh, expired = math.MaxInt64 / 2, -1
	for _, c := range []struct {
		listen string
		note   conflicts.Note
		want   string
	}{
		{":80", conflicts.Note{App: "web", DropsGuard: true, Until: expired}, risk},
		{":80", conflicts.Note{DropsGuard: true, Until: expired}, risk},
		{":80", conflicts.Note{App: "web", Until: fresh}, advice},
		{"127.0.0.1:80", conflicts.Note{App: "web", DropsGuard: true, Until: fresh}, advice},
		{"127.0.0.1:80", conflicts.Note{App: "web", DropsGuard: true, Until: expired}, ""},
	} {
		p, _ := twoPOPs()
		p.addService("web", c.listen)
		p.facts.ConflictNotes, p.facts.MeshTime = []conflicts.Note{c.note}, time.Now()
		got := ""
		for _, w := range p.list() {
			if w.Help == "access-changed-twice" {
				got = w.Severity
			}
		}
		if got != c.want {
			t.Errorf("%s with %+v: got %q, want %q", c.listen, c.note, got, c.want)
		}
	}
}

func TestAReplayCanBypassARestriction(t *testing.T) {
	for routes, want := range map[string]int{"/ping status=200": 1, "/admin allow=DE": 0} { // of the router
		var p fakePOP
		p.addService("office", ":80", "http", "1.1", "restrict_routes", "/ to=tenants\n/admin allow=DE")
		p.addService("router", ":81", "http", "1.1", "replay", "1", "restrict_routes", routes)
		p.addService("tenants", "", "restrict_replay_from", "router")
		if got := Bypasses(mesh.NewSnapshot(mesh.POP{}, p.rows, nil)); len(got) != want {
			t.Errorf("with %q: %v", routes, got)
		}
	}
}

func TestMistakesOfAReplaysTarget(t *testing.T) {
	for _, c := range []struct{ listen, options, want string }{
		{"", "restrict_replay_from www", ""},
		{"", "restrict_replay_from router", "no effect on the clients of www"},
		{":82", "restrict_replay_from tenants http 1.1 replay 1", "names this service itself"},
		{"", "restrict_replay_from www http h2c access_log 1", ""},
		{"", "restrict_replay_from www queue_timeout_secs 300", "--queue-timeout has no effect on replays; set it on www"},
		{"", "restrict_replay_from www http 1.1 cache 1", "--cache has no effect on replays\n"},
		{":82", "restrict_replay_from www queue_timeout_secs 300", ""},
	} {
		var p fakePOP
		p.addService("www", ":80", "http", "1.1", "replay", "1", "send_to", "router=100")
		p.addService("router", ":81", "http", "1.1", "replay", "1")
		p.addService("tenants", c.listen, strings.Fields(c.options)...)
		got := ""
		for _, m := range PolicyMistakes(mesh.NewSnapshot(mesh.POP{}, p.rows, nil), "tenants") {
			got += m.Text + "\n"
		}
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("with %s: %v, want %q", c.options, got, c.want)
		}
	}
}

func TestManyBypassesOfOneAppAreCounted(t *testing.T) {
	var p fakePOP
	p.addService("web", ":80", "http", "1.1", "restrict_routes", "/admin status=404\n/login rate_limit=1/1m")
	for i := range 3 * maxListedBypasses {
		p.addService(fmt.Sprint("tenant", i), fmt.Sprint(":", 81+i), "http", "1.1", "restrict_routes", "/ to=web")
	}
	snap := mesh.NewSnapshot(mesh.POP{}, p.rows, nil)
	all, listed := Bypasses(snap), listedBypasses(&view{snap: snap})
	if len(all) != 60 || len(listed) != 11 || !strings.HasPrefix(listed[10].Text, "30 ways lead to the app web") {
		t.Errorf("%d bypasses, listed as %v", len(all), listed)
	}
}
