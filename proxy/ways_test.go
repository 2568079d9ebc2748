package proxy

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"pgregory.net/rapid"
)

var wayApps = []string{"a", "b", "c", "d"}

// randomServices returns rows for the services of wayApps.
func randomServices(rnd *rand.Rand) (rows mesh.Rows) {
	other := func() string { return wayApps[rnd.IntN(len(wayApps))] }
	for _, app := range wayApps {
		rows.Services = append(rows.Services, append([]any{app}, make([]any, len(mesh.ServiceColumns)-1)...))
		maybe := func(percent int, option string, values ...string) bool {
			isSet := rnd.IntN(100) < percent
			if isSet {
				rows.NamedOptions = append(rows.NamedOptions, []any{"services/" + app + "/" + option, values[rnd.IntN(len(values))]})
			}
			return isSet
		}
		if maybe(50, "http", "1.1", "h2c") {
			lines := []string{"/x to=" + other(), "/x/y to=off", "/x/y/z status=418", "=/y to=" + other(), "www.example/ to=" + other()}
			maybe(80, "restrict_routes", strings.Join(slices.DeleteFunc(lines, func(string) bool { return rnd.IntN(4) == 0 }), "\n"))
			maybe(15, "restrict_maintenance", "1")
		}
		maybe(10, "restrict_private", "1")
		maybe(30, "send_to", other(), other(), "a=50,b=50", "c=100,d=0")
		maybe(30, "fallback", other())
		maybe(60, "compress", "0", "1")
		maybe(60, "cache", "0", "1")
		maybe(40, "error_page", "<p>page of "+app)
	}
	return rows
}

// TestRequestsGetWhatWaysSays sends requests to random services, with and without HTTP.
func TestRequestsGetWhatWaysSays(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	var backends []target
	for _, app := range wayApps {
		backends = append(backends, webBackend(t, app, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("App", app)
			w.Header().Set("Proto", r.Proto)
			fmt.Fprint(w, strings.Repeat("text ", 400))
		}).of(app))
	}
	first, seen := cmp.Or(*seed, rand.Uint64()), map[string]int{}
	for i := range uint64(100) {
		t.Run(fmt.Sprint("seed=", first+i), func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(first+i, 0))
			r := startSites(t, setup{targets: slices.DeleteFunc(slices.Clone(backends), func(target) bool { return rnd.IntN(5) == 0 })})
			rows, base := randomServices(rnd), r.router.Snapshot()
			snap := mesh.NewSnapshot(base.Self, rows, nil)
			snap.Backends, snap.Positions = base.Backends, base.Positions
			r.router.Update(snap, time.Now())
			t.Log(rows.NamedOptions)
			for _, site := range snap.Services {
				if site.Private { // it has no listener
					continue
				}
				r.server.Set(r.port, site)
				for _, path := range []string{"/", "/x/1", "/x/y", "/x/y/z", "/y"} {
					seen[checkWay(t, r, &site, []string{"example", "www.example"}[rnd.IntN(2)], path)]++
				}
			}
		})
	}
	if len(seen) != 6 {
		t.Errorf("some kinds of result never occurred: %v", seen)
	}
}

// checkWay compares the answer to a request with its way, and returns the kind of result.
func checkWay(t *testing.T, r webRelay, site *mesh.Service, host, path string) (kind string) {
	snap := r.router.Snapshot()
	way, decision := dispatch.Find(snap, site, host, path)
	app, served := way.Serving(func(app string) bool { _, ok := snap.Backend(app); return ok })
	options, got := dispatch.Options(site, way.Target), sendRaw(t, r.addr, "GET "+path+" HTTP/1.1\nHost: "+host+"\nAccept-Encoding: gzip\n\n")
	by, isHTTP := got.header.Get("App"), site.HTTP != ""
	var ok bool
	switch {
	case dispatch.Maintenance(snap, site, way.Target) != nil:
		kind, ok = "maintenance", got.status == 503 && strings.Contains(got.text, cmp.Or(options.ErrorPage, "maintenance"))
	case decision.Status != 0:
		kind, ok = "status", got.status == decision.Status
	case !served:
		kind = fmt.Sprint("unserved, blocked=", app.Cause != "")
		ok = !isHTTP && got.status == 0 || isHTTP && got.status == 503 && strings.Contains(got.text, options.ErrorPage)
	default:
		kind = fmt.Sprint("served, fallback=", app.IsFallback)
		ok = slices.Contains(way.Open(), by) && slices.Contains(dispatch.Reached(snap, site), by) &&
			slices.Contains(way.Regular(), by) != app.IsFallback &&
			(got.header.Get("Content-Encoding") == "gzip") == (isHTTP && options.Compress) &&
			(got.header.Get("Cache-Status") != "") == (isHTTP && options.Cache) &&
			(got.header.Get("Proto") == "HTTP/2.0") == (options.HTTP == mesh.H2C)
	}
	if !ok {
		t.Errorf("%s%s at %s: got %d %v %.40q, want %s with %#v", host, path, site.App, got.status, got.header, got.text, kind, way.Apps)
	}
	return kind
}

// TestHostsReachWhatWaysSays gives random names to services at two addresses with one port, and at the port for plain HTTP.
func TestHostsReachWhatWaysSays(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	var backends []target
	for _, app := range wayApps {
		backends = append(backends, webBackend(t, app, saying("app "+app)).of(app))
	}
	r, addrs := startSites(t, setup{quiet: true, targets: backends}), []string{"192.0.2.1:443", "192.0.2.2:443"}
	door := site("web") // only for the handshake
	b := r.browser(t, "HTTP/2.0")
	rapid.Check(t, func(rt *rapid.T) {
		some := func(values ...string) []string {
			return rapid.SliceOfNDistinct(rapid.SampledFrom(values), 1, 2, rapid.ID).Draw(rt, "choice")
		}
		var all []mesh.Service
		for _, app := range wayApps {
			s := site(app)
			s.Listen, s.SNI, s.ServePlain = some(addrs...), some("a.test", "b.test", "x.a.test", "*.test", "*.a.test", "*"), true
			all = append(all, s)
		}
		host := some("a.test", "b.test", "c.test", "x.a.test", "y.a.test", "other")[0]
		check := func(addr string, got answer) {
			want := dispatch.NewListeners(all).Find(addr, host).Service
			if app, served := strings.CutPrefix(got.text, "app "); served != (want != nil) || served && app != want.App {
				rt.Fatalf("%s at %s: got %q, want %+v", host, addr, got.text, want)
			}
		}
		for _, addr := range addrs {
			there := slices.DeleteFunc(slices.Clone(all), func(s mesh.Service) bool { return !slices.Contains(s.Listen, addr) })
			r.server.Set(r.port, append(there, door)...)
			check(addr, b.get(t, "/", "Host", host))
		}
		r.server.SetHandler(r.port, redirector{}, all...)
		check(dispatch.PlainAddr, sendRaw(t, r.addr, "GET / HTTP/1.1\nHost: "+host+"\n\n"))
	})
}
