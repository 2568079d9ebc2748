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
	"github.com/edgeproxy/edgeproxy/health/monitor"
)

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

func TestOutageOfALoginServerNamesItsSites(t *testing.T) {
	p, _ := twoPOPs()
	p.addService("web", ":80", "http", "1.1", "restrict_routes", "/ forward_auth=sso/")
	p.addService("wiki", ":81", "http", "1.1", "restrict_routes", "/edit forward_auth=sso/")
	p.addService("portal", ":82", "http", "1.1", "restrict_routes", "/ to=sso")
	p.addService("sso", "", "http", "1.1", "restrict_maintenance", "on") // which does not apply to logins
	p.apps = map[string]monitor.App{"sso": {Down: []string{"a (down)"}}}
	p.expectKind(t, "backends-down", `outage sso: .* closed at web, wiki \|.*`)
}

func TestWatchersLearnHowManyBackendsALoginServerHasLost(t *testing.T) {
	p, _ := twoPOPs()
	p.addService("web", ":80", "http", "1.1", "restrict_routes", "/ forward_auth=sso/")
	p.facts.Losses = []api.AppWarning{{App: "sso", Lost: 3, Text: "lost"}}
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
