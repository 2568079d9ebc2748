package mesh

import (
	"fmt"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestParseAskPath(t *testing.T) {
	longest := "/" + strings.Repeat("a", 511)
	for text, want := range map[string]string{"": "", "off": "", " /allow ": "/allow", "/a%20b?key=1": "/a%20b?key=1", longest: longest} {
		if got, err := parseAskPath(text); got != want || err != nil {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
	const noPath = "is not a path"
	for text, want := range map[string]string{
		"http://ann:hush@app/allow": "this is a URL", longest + "a": "513 bytes",
		"allow": noPath, "*": noPath, "on": noPath, "/a b": noPath, "/a\r\nX: 1": noPath, "/a#b": noPath, "/ä": noPath, "/%zz": noPath,
	} {
		if _, err := parseAskPath(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hush") {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestRoutesThatDomainsAvoid(t *testing.T) {
	const own, guarded = "www.example.com/admin", "www.example.com/admin allow=DE"
	ann, bob := " user=ann:$2a$04$"+strings.Repeat("0", 53), " user=bob:$2a$04$"+strings.Repeat("1", 53)
	for _, c := range []struct{ routes, want string }{
		{guarded, own},
		{own + ann, own},
		{own + " status=404", own},
		{own + " rate_limit=1/1m", own},
		{own + " forward_auth=sso/", own},
		{"*.example.com/admin allow=DE", "*.example.com/admin"},
		{"*.team.example.com/admin allow=DE", "*.team.example.com/admin"},
		{"a.team.example.com/admin allow=DE", "a.team.example.com/admin"},
		{guarded + "\n/admin rate_limit=1/1m", own},
		{guarded + "\n/admin allow=BR", own},
		{own + ann + "\n/admin allow=BR", own},
		{own + ann + "\n/admin" + bob, own},
		{guarded + ann + "\n/admin allow=DE", own},
		{own + ann + "\n/admin" + ann + " except=DE", own},
		{own + " rate_limit=1/1m\n/admin rate_limit=5/1m", own},
		{guarded + "\n/admin/keys allow=DE", own},
		{guarded + "\n=/admin allow=DE", own},
		{guarded + "\n=/admin status=404", own},
		{guarded + "\n=/admin redirect=/login", own},
		{guarded + "\n=/admin to=other", own},
		{guarded + "\n/admin/*.log status=404", own},
		{guarded + " to=admin\n/admin to=admin", own},
		{guarded + " to=admin\n/admin/api to=admin", own},
		{"www.example.com/*.log status=404\n/*.sql status=404", "www.example.com/*.log"},

		{"/admin allow=DE", ""},
		{own + ` response_header="X-A: 1"`, ""},
		{guarded + " to=admin", ""}, // a domain's /admin stays at web
		{"www.example.com/*.log status=404\n/*.log status=404", ""},
		{"shop.example.org/admin allow=DE", ""},
		{guarded + "\n/admin allow=DE", ""},
		{guarded + "\n/admin allow=DE" + ann, ""},
		{own + ann + "\n/admin" + ann, ""},
		{own + ann + " except=DE\n/admin" + ann + " except=DE", ""},
		{own + ann + " except=DE\n/admin" + ann, ""},
		{guarded + "\n/admin status=404", ""},
		{own + " rate_limit=1/1m\n/admin rate_limit=1/1m", ""},
	} {
		routes, err := httproute.Parse(c.routes)
		if err != nil {
			t.Fatal(err)
		}
		s := Service{App: "web", SNI: []string{"www.example.com", "*.team.example.com", "*"}, Routes: routes}
		if got := s.RoutesThatDomainsAvoid(); got != nil {
			t.Errorf("%q without the option: %v", c.routes, got)
		}
		s.OnDemandTLS = "/allow"
		if got := fmt.Sprint(s.RoutesThatDomainsAvoid()); got != "["+c.want+"]" {
			t.Errorf("%q: %s, want [%s]", c.routes, got, c.want)
		}
	}
}
