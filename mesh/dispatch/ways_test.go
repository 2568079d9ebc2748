package dispatch_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// snapshotOf returns the services web, api and tcp with options such as web/cache=1. The path /api of web leads to api.
func snapshotOf(t *testing.T, options string) *mesh.Snapshot {
	var rows mesh.Rows
	for _, app := range []string{"web", "api", "tcp"} {
		rows.Services = append(rows.Services, append([]any{app}, make([]any, len(mesh.ServiceColumns)-1)...))
	}
	for _, option := range append(strings.Fields(options), "web/http=1.1", "web/restrict_routes=/api to=api") {
		id, value, _ := strings.Cut(option, "=")
		rows.NamedOptions = append(rows.NamedOptions, []any{"services/" + id, value})
	}
	snap := mesh.NewSnapshot(mesh.POP{}, rows, nil)
	if snap.Problems != nil {
		t.Fatal(snap.Problems)
	}
	return snap
}

func TestAppsOfAWay(t *testing.T) {
	for _, c := range []struct{ site, options, want string }{
		{"web", "web/send_to=blue web/fallback=sorry", "[api] "},
		{"web", "api/send_to=tcp=90,b=10 api/fallback=c tcp/send_to=d", "[tcp b c] "},
		{"web", "api/restrict_private=1 api/fallback=c", "[] app api is closed: the app is private"},
		{"web", "api/send_to=b b/restrict_private=1 api/fallback=c", "[c] app b is closed: the app is private"},
		{"web", "api/send_to=web", "[] app web has routes, which the service api would skip"},
		{"tcp", "tcp/send_to=web", "[] app web has routes, which the service tcp would skip"},
		{"tcp", "tcp/send_to=web tcp/http=1.1", "[web] "},
		{"tcp", "tcp/send_to=api api/http=1.1 api/restrict_maintenance=1", "[] app api is in maintenance"},
		{"tcp", "tcp/send_to=b tcp/restrict_private=1 b/restrict_private=1", "[b] "}, // for DNS
	} {
		snap := snapshotOf(t, c.options)
		way, _ := dispatch.Find(snap, new(snap.Service(c.site)), "example.com", "/api/x")
		if got := fmt.Sprint(way.Open(), " ", way.Apps[0].Cause); got != c.want {
			t.Errorf("%s with %s: %q, want %q", c.site, c.options, got, c.want)
		}
	}
}

func TestOptionsOfATarget(t *testing.T) {
	cases := map[string]string{
		"web/buffer=1 web/answer_timeout_secs=1 api/answer_timeout_secs=9": "web/buffer=true api/answer_timeout_secs=9",
		"web/keep_alive_ms=5 web/reuse=safe api/reuse=always":              "web/keep_alive_ms=5 api/reuse=always",
		"web/cache=1 web/early_hints=1 api/cache=0":                        "api/cache=false",
		"web/cache=1 web/early_hints=1 api/early_hints=0":                  "web/cache=true api/early_hints=false",
		"web/queue_timeout_secs=40":                                        "web/queue_timeout_secs=40",
		"web/error_page=a api/error_page=b":                                "api/error_page=b",
		"web/error_page=a api/error_page=b api/http=1.1":                   "web/error_page=a",
		"web/buffer=1 web/reuse=safe web/compress=1 api/http=h2c":          "web/compress=true",
	}
	for _, key := range dispatch.Switches {
		if key != "early_hints" { // it needs the cache
			cases["web/"+key+"=1"], cases["api/"+key+"=1"] = "web/"+key+"=true", "api/"+key+"=true"
			cases["web/"+key+"=1 api/"+key+"=off"] = "api/" + key + "=false"
		}
	}
	for options, want := range cases {
		snap := snapshotOf(t, options)
		var got []string
		for _, s := range dispatch.To(snap, new(snap.Service("web")), "api").Settings() {
			got = append(got, fmt.Sprint(s.From, "/", s.Key(), "=", s.Value))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %v, want %s", options, got, want)
		}
	}
}

func TestTargetKeepsItsLimitsAndApps(t *testing.T) {
	site := mesh.Service{App: "web", HTTP: mesh.H2C, HardLimit: 1, MaxConnections: 1, Check: &mesh.Check{}, ProxyOut: mesh.ProxyV2,
		SendTo: mesh.Shares{{App: "blue"}}, Fallback: "sorry", IdleTimeout: 1, ConnectTimeout: 1}
	got := dispatch.Options(&site, &mesh.Service{App: "api", IdleTimeout: 2})
	if want := (mesh.Service{App: "api", HTTP: mesh.HTTP1, IdleTimeout: 2, ConnectTimeout: 1}); fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}

func TestMaintenanceNamesAnAppOnce(t *testing.T) {
	snap := snapshotOf(t, "api/send_to=api=90,b=10 api/http=1.1 api/restrict_maintenance=1")
	if all := dispatch.Maintenance(snap, new(snap.Service("web")), new(snap.Service("api"))); len(all) != 1 {
		t.Errorf("%v, want only api", all)
	}
}

func TestMaintenanceAllocatesNothing(t *testing.T) {
	snap := snapshotOf(t, "api/send_to=tcp=90,b=10")
	way := dispatch.To(snap, new(snap.Service("web")), "api")
	if n := testing.AllocsPerRun(10, func() { dispatch.Maintenance(snap, way.Site, way.Target) }); n > 0 {
		t.Errorf("%v allocations for each request", n)
	}
}

func TestRegionalApps(t *testing.T) {
	for options, want := range map[string]string{
		"web/long_jobs=1":                             "",
		"web/regional_queues=1":                       "api web",
		"api/regional_queues=1":                       "api",
		"web/regional_queues=1 api/regional_queues=0": "web",
		"api/regional_queues=1 api/http=h2c":          "",
		"api/regional_queues=1 api/send_to=next":      "next",
		"tcp/regional_queues=1":                       "",
	} {
		if got := strings.Join(dispatch.RegionalApps(snapshotOf(t, options)), " "); got != want {
			t.Errorf("%s: %q, want %q", options, got, want)
		}
	}
}

func TestJobTime(t *testing.T) {
	for _, c := range []struct {
		app, options string
		seconds      float64
	}{
		{"web", "web/answer_timeout_secs=9", 0},
		{"web", "web/long_jobs=1", 60},
		{"web", "api/long_jobs=1", 0},
		{"api", "web/long_jobs=1 web/answer_timeout_secs=9", 9},
		{"api", "api/long_jobs=1 web/answer_timeout_secs=9", 9},
		{"api", "web/long_jobs=1 api/long_jobs=0", 0},
		{"next", "api/long_jobs=1 api/send_to=next api/answer_timeout_secs=7", 7},
		{"api", "api/long_jobs=1 tcp/http=1.1 tcp/long_jobs=1 tcp/fallback=api tcp/answer_timeout_secs=99", 99},
		{"tcp", "tcp/long_jobs=1", 0},
	} {
		if got := dispatch.JobTime(snapshotOf(t, c.options), c.app, time.Minute); got.Seconds() != c.seconds {
			t.Errorf("%s with %s: %v, want %v s", c.app, c.options, got, c.seconds)
		}
	}
}
