//go:build slow

package lifecycle

import (
	"context"
	"crypto/tls"
	"fmt"
	"net/http"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// In one group, the steady clients of one service need both a certificate and a session at a login server.
const (
	groupWithLogins   = "policies"
	serviceWithLogins = "http"
	pageWithSession   = "/?session=ann"
)

// logins is the authority of that service's clients, and their certificate.
type logins struct {
	caFile string
	cert   tls.Certificate
}

// stranger is a visitor that lacks one of the two logins.
type stranger struct {
	transport *http.Transport
	url       string
	refusal   int
}

// requireLogins gives the service both guards. Call it before the clients start, or their handshakes lack the certificate.
func (d *deployment) requireLogins() {
	ca := harness.NewCA(d.t)
	d.logins = &logins{d.saveAuthority(ca), ca.Issue(d.t, "ann").Certificate}
	d.run("route", "set", serviceWithLogins, "/", "--client-ca", d.logins.caFile, "--forward-auth", "sso/check")
	d.addLoginServer("sso-old")
	d.waitForAll(func(p *pop) error {
		for _, s := range d.strangersAt(p) {
			if got := statusOf(d.t.Context(), s.transport, s.url); got != s.refusal {
				return fmt.Errorf("%s: status %d, want %d", s.url, got, s.refusal)
			}
		}
		return nil
	})
}

// changeLogins adds an authority, changes the question to the login server, and replaces that server.
func (d *deployment) changeLogins() {
	d.run("route", "set", serviceWithLogins, "/", "--client-ca", d.logins.caFile, "--client-ca", d.saveAuthority(harness.NewCA(d.t)))
	d.run("route", "set", serviceWithLogins, "/", "--forward-auth", "sso/verify", "--copy-headers", "Remote-User")
	d.addLoginServer("sso-new")
	d.waitUntilUp("sso-new")
	d.run("backend", "drain", "sso-old")
}

func (d *deployment) saveAuthority(ca *harness.CA) (file string) {
	file = filepath.Join(d.t.TempDir(), "ca.pem")
	harness.Overwrite(d.t, file, ca.PEM)
	return file
}

func (d *deployment) addLoginServer(id string) {
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Forwarded-Uri") != pageWithSession {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		w.Header().Set("Remote-User", "ann")
	})}
	ln := harness.ListenAt(d.t, d.network.HostAddr())
	go server.Serve(ln)
	d.t.Cleanup(func() { server.Close() })
	d.run("backend", "add", id, "--app", "sso", "--region", "us", "--addr", ln.Addr().String())
}

// strangersAt returns a visitor without a session, and one with a certificate of another authority. A mesh without logins has none.
func (d *deployment) strangersAt(p *pop) []stranger {
	if d.logins == nil {
		return nil
	}
	site := serviceNamed(serviceWithLogins)
	own, foreign := d.newHTTPClients(p, site)[0], d.newHTTPClients(p, site)[0]
	foreign.tls.Certificates = []tls.Certificate{d.fileCert.Certificate}
	return []stranger{
		{own.transport, "https://" + site.serverName + "/", http.StatusUnauthorized},
		{foreign.transport, "https://" + site.serverName + pageWithSession, http.StatusForbidden},
	}
}

// keepAsking sends the stranger's request until ctx ends. It fails the test if the app responds.
func (d *deployment) keepAsking(ctx context.Context, p *pop, s stranger) {
	defer s.transport.CloseIdleConnections()
	for d.pace.pause(ctx, p.name, serviceNamed(serviceWithLogins), keptPause) {
		if statusOf(ctx, s.transport, s.url) == http.StatusOK {
			d.fail("NOT ALLOWED: %s serves %s to a stranger during %s", p.name, s.url, d.timeline.current().title)
			return
		}
	}
}
