package acme

import (
	"crypto/tls"
	"net"
	"net/http"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"
)

// ChallengeCertificate returns the certificate with which a name is proved to the authority
// (TLS-ALPN-01), or nil if there is none.
func (m *Manager) ChallengeCertificate(name string) *tls.Certificate {
	x, ok := m.findChallenge(func(x mesh.Challenge) bool {
		return x.Type == acme.ChallengeTypeTLSALPN01 && strings.EqualFold(x.Name, name)
	})
	if !ok {
		return nil
	}
	cert, err := acmez.TLSALPN01ChallengeCert(acme.Challenge{Identifier: acme.Identifier{Type: "dns", Value: x.Name}, KeyAuthorization: x.Proof})
	if err != nil {
		m.log.Warn().Err(err).Str("name", name).Msg("cannot answer the certificate authority's challenge")
		return nil
	}
	return cert
}

// findChallenge returns an open challenge from the newest rows, because an authority may ask before the next step.
func (m *Manager) findChallenge(matches func(mesh.Challenge) bool) (_ mesh.Challenge, found bool) {
	if snap := m.mesh.Snapshot(); snap != nil {
		for x := range snap.Certs.Challenges() {
			if matches(x) {
				return x, true
			}
		}
	}
	return mesh.Challenge{}, false
}

const challengePath = "/.well-known/acme-challenge/"

// ServeHTTP answers the checks of authorities at port 80. It redirects all other requests to HTTPS, at the
// port of the host's service. That includes unknown tokens: they may be those of another program, such as certbot.
func (m *Manager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if token, ok := strings.CutPrefix(r.URL.Path, challengePath); ok {
		if x, found := m.findChallenge(func(x mesh.Challenge) bool { return x.Type == acme.ChallengeTypeHTTP01 && x.Token == token }); found {
			w.Header().Set("Content-Type", "text/plain")
			_, _ = w.Write([]byte(x.Proof)) // if it fails, the client has gone
			return
		}
	}
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if host == "" || strings.ContainsAny(host, "/\\@?# ") {
		http.Error(w, "the request has no valid Host header", http.StatusBadRequest)
		return
	}
	if strings.Contains(host, ":") && !strings.HasPrefix(host, "[") {
		host = "[" + host + "]"
	}
	if p, _ := m.mesh.Picture(); p.Snapshot != nil {
		if port := m.httpsPort(p.Snapshot.Services, host); port != defaultHTTPSPort {
			host += ":" + port
		}
	}
	w.Header().Set("Connection", "close")
	status := http.StatusPermanentRedirect
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		status = http.StatusMovedPermanently
	}
	http.Redirect(w, r, "https://"+host+httpmsg.RawTarget(r.URL), status)
}

const defaultHTTPSPort = "443"

// indexedServices are the services of one snapshot, prepared for redirects.
type indexedServices struct {
	first     *mesh.Service // identifies them
	listeners *dispatch.Listeners
}

// httpsPort returns the port at which clients reach a host by TLS.
func (m *Manager) httpsPort(services []mesh.Service, host string) string {
	if len(services) == 0 {
		return defaultHTTPSPort
	}
	index := m.services.Load()
	if index == nil || index.first != &services[0] {
		index = &indexedServices{&services[0], dispatch.NewListeners(services)}
		m.services.Store(index)
	}
	return index.listeners.HTTPSPort(strings.ToLower(strings.TrimSuffix(host, ".")))
}
