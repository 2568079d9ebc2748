package warnings

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/backends/health"
)

// namesUser is a route that names the user of a password to the app api.
var namesUser = `/ to=api request_header="X-User: {user}" user=ann:$2a$10$` + strings.Repeat("a", 53)

// clientCA returns the word of a route for an authority that expires in some days.
func clientCA(days int) string {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	cert := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, NotAfter: time.Now().AddDate(0, 0, days)}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	if err != nil {
		panic(err)
	}
	return " client_ca=" + base64.StdEncoding.EncodeToString(der)
}

// expectKind matches a pattern against the warnings of a kind, and any about invalid rows. Each is "severity text | command".
func (p *fakePOP) expectKind(t *testing.T, id, pattern string) {
	t.Helper()
	var lines []string
	for _, w := range p.list() {
		if w.Help == id || w.Help == "invalid-rows" {
			lines = append(lines, fmt.Sprintf("%s %s | %s", w.Severity, w.Text, w.Command))
		}
	}
	if !regexp.MustCompile("^" + pattern + "$").MatchString(strings.Join(lines, "\n")) {
		t.Errorf("got %q, want %q", lines, pattern)
	}
}

func TestClientAuthorityWarnsBeforeAndAfterItsExpiry(t *testing.T) {
	for name, c := range map[string]struct{ words, want string }{
		"in 31 days":   {clientCA(31), ""},
		"in 29 days":   {clientCA(29), "risk web: .* route /api expires on .*"},
		"one of two":   {clientCA(-1) + clientCA(90), "risk .* expired on .*"},
		"the last one": {clientCA(-1), "outage .* expired on .*"},
		"off":          {" client_ca=off", ""},
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := twoPOPs()
			p.addService("web", ":80", "http", "1.1", "restrict_routes", "/api"+c.words)
			p.expectKind(t, "client-authority-expires", c.want)
		})
	}
}

func TestWhichListenersPassAUserHeader(t *testing.T) {
	const passes = "risk side: at :81 .* X-User . edgeproxy route set side / --request-header=-X-User"
	for name, c := range map[string]struct{ web, listen, side, want string }{
		"a route":               {namesUser, ":81", "/a to=api", passes},
		"beside an exact route": {namesUser, ":81", "/ to=api\n=/ status=404", passes},
		"for missing files":     {namesUser, ":81", "/a to=files if_missing=api", passes},
		"loopback":              {namesUser, "127.0.0.1:81", "/a to=api", "advice side: .*"},
		"no listener":           {namesUser, "", "/a to=api", ""},
		"another app":           {namesUser, ":81", "/a to=blog", ""},
		"the remedy":            {namesUser, ":81", "/ request_header=-X-User\n/a to=api", ""},
		"the remedy ends below": {namesUser, ":81", "/ to=api request_header=-X-User\n/a request_header=off", passes},
		"a login server":        {"/ to=api forward_auth=sso/ copy_headers=X-User", ":81", "/a to=api", ""},
	} {
		t.Run(name, func(t *testing.T) {
			p, _ := twoPOPs()
			p.addService("web", ":80", "http", "1.1", "restrict_routes", c.web)
			p.addService("side", c.listen, "http", "1.1", "restrict_routes", c.side)
			p.expectKind(t, "user-header-passes", c.want)
		})
	}
}

func TestSiteWithTLSPassesAUserHeaderOnlyAtPort80(t *testing.T) {
	p, _ := twoPOPs()
	p.addService("api", "", "http", "1.1")
	p.rows.Services[0] = row("services", "app", "api", "listen", ":443", "mode", "tls-terminate", "sni", "api.example")
	p.addService("web", ":81", "http", "1.1", "restrict_routes", namesUser)
	p.expectKind(t, "user-header-passes", "")
	p.rows.NamedOptions = append(p.rows.NamedOptions, []any{"services/api/plain", "serve"})
	p.expectKind(t, "user-header-passes", "risk api: at .*80.*")
}

func TestOutageOfALoginServerNamesItsSites(t *testing.T) {
	p, _ := twoPOPs()
	p.addService("web", ":80", "http", "1.1", "restrict_routes", "/ forward_auth=sso/")
	p.addService("wiki", ":81", "http", "1.1", "restrict_routes", "/edit forward_auth=sso/")
	p.addService("portal", ":82", "http", "1.1", "restrict_routes", "/ to=sso")
	p.addService("sso", "", "http", "1.1", "restrict_maintenance", "on") // which does not apply to logins
	p.apps = map[string]health.App{"sso": {Down: []string{"a (down)"}}}
	p.expectKind(t, "backends-down", `outage sso: .* closed at web, wiki \|.*`)
}

func TestWatchersLearnHowManyBackendsALoginServerHasLost(t *testing.T) {
	p, _ := twoPOPs()
	p.addService("web", ":80", "http", "1.1", "restrict_routes", "/ forward_auth=sso/")
	p.facts.Losses = []api.AppWarning{{App: "sso", Lost: 3, Warning: api.Warning{Text: "lost"}}}
	if events := forWatchers(p.list(), p.facts.Losses); !slices.ContainsFunc(events, func(e api.AppWarning) bool { return e.Lost == 3 }) {
		t.Errorf("got %+v", events)
	}
}

func TestClientRulesDoNotCloseALoginServer(t *testing.T) {
	p, _ := twoPOPs()
	p.addService("web", ":80", "http", "1.1", "restrict_routes", "/ forward_auth=sso/")
	p.rows.ClientRules = [][]any{row("client_rules", "id", "x", "clients", "all", "app", "sso", "action", "deny")}
	p.expectKind(t, "all-clients-denied", "")
	p.addService("wiki", ":81", "http", "1.1", "restrict_routes", "/oauth2 to=sso")
	p.expectKind(t, "all-clients-denied", "outage every client of app sso .*")
}
