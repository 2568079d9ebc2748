package probe

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestAnswers(t *testing.T) {
	long := strings.Repeat("x", 2<<20)
	for name, c := range map[string]struct{ answer, want string }{
		"long page":          {fmt.Sprintf("200 OK\r\nContent-Length: %d\r\n\r\n%s", len(long), long), ""},
		"cut long page":      {"200 OK\r\nContent-Length: 9999999\r\n\r\n" + long, "breaks off"},
		"cut chunks":         {"200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n", "after 2 bytes"},
		"stream of events":   {"200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n", ""},
		"rejected host":      {"400 Bad Request\r\n\r\n", "host name shop.example"},
		"login needed":       {"401 Unauthorized\r\n\r\n", ""},
		"redirect elsewhere": {"302 Found\r\nLocation: /login\r\n\r\n", ""},
		"redirect to itself": {"301 Moved\r\nLocation: https://shop.example/\r\n\r\n", "to itself"},
	} {
		if err := getFrom(t, nil, c.answer); (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// getFrom probes a site that has these routes and gives this answer.
func getFrom(t *testing.T, list httproute.List, answer string) error {
	client, server := net.Pipe()
	defer client.Close()
	go func() {
		defer server.Close()
		server.Read(make([]byte, 1000))
		io.WriteString(server, "HTTP/1.1 "+answer)
	}()
	m := &prober{snap: &mesh.Snapshot{Services: []mesh.Service{{App: "shop", HTTP: "1.1", Routes: list}}}}
	a := attempt{prober: m, service: api.Service{App: "shop", Mode: "tls-terminate"}, result: &Result{Name: "shop.example"}, conn: client}
	return a.get(t.Context())
}

func TestLoginServerMustRefuseTheProbe(t *testing.T) {
	const own = "\r\nEdgeproxy-Own-Answer: 1"
	for _, c := range []struct {
		routes, answer string
		fails          bool
	}{
		{"/ forward_auth=sso/ping", "200 OK", true},
		{"/ forward_auth=sso/ping", "404 Not Found", true},
		{"/ forward_auth=sso/ping status=200", "200 OK" + own, true},
		{"/ forward_auth=sso/", "302 Found" + own, false},
		{"/ forward_auth=sso/ except=DE", "200 OK", false},
		{"/ forward_auth=sso/\n=/ forward_auth=off", "200 OK", false},
	} {
		list, err := httproute.Parse(c.routes)
		if err == nil {
			err = getFrom(t, list, c.answer+"\r\n\r\n")
		}
		if (err != nil) != c.fails || c.fails && !strings.HasSuffix(err.Error(), "--forward-auth sso/ping") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestEachPathOfALoginServerIsProbedOnce(t *testing.T) {
	list, err := httproute.Parse("/a forward_auth=sso/\n/b forward_auth=sso/\n/c forward_auth=sso/ping")
	if got := targetRoutes(list); len(got) != 2 || got[1].Path != "/c" {
		t.Errorf("got %v, %v", got, err)
	}
}

// proberBehindNAT returns a prober that has results without connecting, because its only address is behind NAT.
func proberBehindNAT(services []api.Service) *prober {
	far := api.POPInfo{Node: "us", Addrs: []netip.Addr{netip.MustParseAddr("127.0.0.1")}, BehindNAT: true}
	return &prober{snap: dispatch.FromAPI(services), pops: []api.POPInfo{{Node: "eu"}, far}}
}

func site(app, cert string, names ...string) api.Service {
	return api.Service{App: app, Mode: "tls-terminate", HTTP: "1.1", Listen: []string{":443"}, SNI: names, Cert: cert}
}

func TestAsteriskForCustomDomainsIsNotProbed(t *testing.T) {
	for want, s := range map[string]api.Service{
		"a.test *.a.test ": site("shop", "acme", "*", "a.test", "*.a.test"),
		"a.test * ":        site("shop", "self-signed", "a.test", "*"),
		"* ":               site("shop", "acme", "*"), // that site is broken
	} {
		got, services := "", []api.Service{s}
		proberBehindNAT(services).probeApp(t.Context(), services, "", func(rows []Result) {
			for _, r := range rows {
				got += r.Name + " "
			}
		})
		if got != want {
			t.Errorf("probed %q, want %q", got, want)
		}
	}
}
