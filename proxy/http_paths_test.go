package proxy

import (
	"net/http"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

func TestAnotherSpellingIsRefusedOnlyWhileItsTargetIsClosed(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		r := startSites(t, setup{targets: []target{webBackend(t, "a", saying("web")), webBackend(t, "b", describing).of("api")}},
			withRoutes(t, site("web"), "/api to=api strip"))
		b := r.browser(t, proto)
		b.get(t, "/api//users").expect(t, 200, "GET //users HTTP/1.1")
		r.setServices(nil, mesh.Service{App: "api", HTTP: mesh.H2C})
		b.get(t, "/api//users").expect(t, 200, "GET //users HTTP/2.0")
		b.get(t, "/API").expect(t, 200, "web")
		r.setServices(map[string]string{"api": "private"}, mesh.Service{App: "api", Private: true})
		b.get(t, "/API").expect(t, 400, "two ways")
		r.setServices(nil, mesh.Service{App: "api", Maintenance: true})
		b.get(t, "/API").expect(t, 400, "two ways")
		r.setServices(nil, mesh.Service{App: "api", Maintenance: true, MaintenanceExcept: []string{"127.0.0.0/8"}})
		b.get(t, "/API").expect(t, 200, "web")
		r.server.SetAccess(access.New([]mesh.ClientRule{{ID: "all", App: "api"}}, pastDeadline))
		b.get(t, "/API").expect(t, 400, "two ways")
	})
}

func TestFixedSuccessPassesMaintenance(t *testing.T) {
	eachProto(t, func(t *testing.T, proto string) {
		web := withRoutes(t, site("web"), "/up status=200", "/version status=200 allow=192.0.2.1", "/gone status=410", "/old redirect=/")
		web.Maintenance = true
		b := startSites(t, setup{targets: []target{webBackend(t, "a", saying("web"))}}, web).browser(t, proto)
		for path, want := range map[string]int{"/up": 200, "/version": 403, "/UP": 503, "/gone": 503, "/old": 503, "/": 503} {
			b.get(t, path).expect(t, want, "")
		}
	})
}

func TestRoutesAddToHeaders(t *testing.T) {
	want := map[string]string{"Link": "app|2|1", "Vary": "app, Origin", "X-Two": "2|1", "X-New": "1", "Cache-Control": "private, max-age=9"}
	app := func(w http.ResponseWriter, r *http.Request) {
		for name := range want {
			w.Header().Set(name, "app")
		}
		describing(w, r)
	}
	eachProto(t, func(t *testing.T, proto string) {
		headers := strings.ReplaceAll(" +Link:2 +Link:1 Vary:Origin Vary:App X-Two:2 X-Two:1 +X-New:1 -X-New Cache-Control:private Cache-Control:max-age=9", " ", " response_header=")
		web := withRoutes(t, site("web"), "/ request_header=X-Role:a request_header=X-Role:b"+headers)
		got := startSites(t, setup{targets: []target{webBackend(t, "a", app)}}, web).browser(t, proto).get(t, "/", "X-Role", "forged")
		got.expect(t, 200, "X-Role: a, b\r\n")
		if strings.Contains(got.text, "forged") {
			t.Errorf("the app got\n%s", got.text)
		}
		for name, values := range want {
			if strings.Join(got.header[name], "|") != values {
				t.Errorf("%s: %q, want %s", name, got.header[name], values)
			}
		}
	})
}
