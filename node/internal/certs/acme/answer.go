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

// answers are this POP's responses to a certificate authority that checks a name. They are immutable.
type answers struct {
	http map[string]string         // proofs by token
	tls  map[string]mesh.Challenge // by name
}

func newAnswers(all []mesh.Cert) *answers {
	a := &answers{http: map[string]string{}, tls: map[string]mesh.Challenge{}}
	for _, c := range all {
		for _, x := range c.Challenges {
			switch x.Type {
			case acme.ChallengeTypeHTTP01:
				a.http[x.Token] = x.Proof
			case acme.ChallengeTypeTLSALPN01:
				a.tls[strings.ToLower(x.Name)] = x
			}
		}
	}
	return a
}

// ChallengeCertificate returns the certificate with which a name is proved to the authority
// (TLS-ALPN-01), or nil if there is none.
func (m *Manager) ChallengeCertificate(name string) *tls.Certificate {
	x, ok := m.currentAnswers().tls[strings.ToLower(name)]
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

// currentAnswers returns the newest answers: an authority may ask before the next step.
func (m *Manager) currentAnswers() *answers {
	if p, ok := m.mesh.Picture(); ok {
		return newAnswers(p.Snapshot.Certs)
	}
	return m.answers.Load()
}

const challengePath = "/.well-known/acme-challenge/"

// ServeHTTP answers the checks of authorities at port 80. It redirects all other requests to HTTPS, at the
// port of the host's service. That includes unknown tokens: they may be those of another program, such as certbot.
func (m *Manager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if token, ok := strings.CutPrefix(r.URL.Path, challengePath); ok {
		if proof := m.currentAnswers().http[token]; proof != "" {
			w.Header().Set("Content-Type", "text/plain")
			_, _ = w.Write([]byte(proof)) // if it fails, the client has gone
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
