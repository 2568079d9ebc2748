package backends

import (
	"net/http"
	"net/http/cookiejar"
	"testing"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestSessionsInCookiesOutlastAllBindings kills the only POP. The browsers' affinity cookies then find their backend again.
func TestSessionsInCookiesOutlastAllBindings(t *testing.T) {
	needs.Declare(t, needs.Root, needs.Time)
	m := planKeyMesh(t, 1)
	m.start(t, 1)
	p, s := m.POPs[0], m.addService(t, "shop", "cookie:session", "--http")
	s.addBackends(t, "shop", 1, 1)
	var jars []http.CookieJar
	for _, value := range newSecrets() {
		s.client.Jar, _ = cookiejar.New(nil) // it cannot fail without options
		s.assign(t, p, []string{value})
		jars = append(jars, s.client.Jar)
	}
	s.addBackends(t, "shop", 2, 3)
	p.Kill(t)
	p.Start(t)
	harness.WaitForListener(t, s.addrAt(p))
	for _, jar := range jars {
		s.client.Jar = jar
		if got := s.backendOf(t, p, ""); got != "shop-1" {
			t.Errorf("a session of shop-1 has reached %s", got)
		}
	}
}
