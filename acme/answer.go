package acme

import (
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/system/listenaddr"
	"github.com/edgeproxy/edgeproxy/internal/text/rawurl"
	"github.com/edgeproxy/edgeproxy/mesh"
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
// port of the host's service.
func (m *Manager) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if token, ok := strings.CutPrefix(r.URL.Path, challengePath); ok {
		if proof := m.currentAnswers().http[token]; proof != "" {
			w.Header().Set("Content-Type", "text/plain")
			_, _ = w.Write([]byte(proof)) // if it fails, the client has gone
			return
		}
		http.NotFound(w, r)
		return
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
		if port := httpsPort(p.Snapshot.Services, host); port != defaultHTTPSPort {
			host += ":" + port
		}
	}
	w.Header().Set("Connection", "close")
	status := http.StatusPermanentRedirect
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		status = http.StatusMovedPermanently
	}
	http.Redirect(w, r, "https://"+host+rawurl.Target(r.URL), status)
}

const defaultHTTPSPort = "443"

// httpsPort returns the port at which clients reach a host by TLS. That is 443 if a service has the host or
// its wildcard there, or if no service has the host. Otherwise it is the first port of the service that
// names the host most exactly.
func httpsPort(services []mesh.Service, host string) string {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	_, parent, _ := strings.Cut(host, ".")
	ports := slices.Concat(tlsPorts(services, host), tlsPorts(services, "*."+parent))
	if len(ports) == 0 {
		ports = tlsPorts(services, "*")
	}
	if len(ports) == 0 || slices.Contains(ports, defaultHTTPSPort) {
		return defaultHTTPSPort
	}
	return ports[0]
}

// tlsPorts returns the ports of the services with TLS that have this name or pattern.
func tlsPorts(services []mesh.Service, pattern string) (ports []string) {
	for i := range services {
		if s := &services[i]; s.Mode.TLS() && slices.Contains(s.SNI, pattern) {
			for _, addr := range s.Listen {
				ports = append(ports, listenaddr.Port(addr))
			}
		}
	}
	return ports
}
