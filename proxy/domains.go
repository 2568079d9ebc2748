package proxy

import (
	"context"
	"crypto/tls"
	"net/netip"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Domains provides the certificates of custom domains. Its names are in lower case. It is safe for concurrent use.
type Domains interface {
	// DomainCertificate returns the certificate of a custom domain, or nil if Certificates should be asked. It does not wait.
	DomainCertificate(name string) *tls.Certificate
	// AwaitDomain gets a certificate for a name if the site's app allows that. It returns when there is one, or when
	// the client should not wait for it.
	AwaitDomain(ctx context.Context, site *mesh.Service, name string, client netip.Addr)
}

// AskApp sends a GET of the POP's own to a site, and returns the status of the response. target is a path with a query.
func (s *Server) AskApp(ctx context.Context, site *mesh.Service, target string) (status int, err error) {
	return s.web.AskApp(ctx, site, target)
}

func plainName(serverName string) string { return strings.ToLower(strings.TrimSuffix(serverName, ".")) }

// domainCertificate returns the certificate for a client that visits a custom domain, or nil.
func (s *Server) domainCertificate(site *mesh.Service, serverName string) *tls.Certificate {
	if name := plainName(serverName); s.domains != nil && name != "" && !site.HasName(name) {
		return s.domains.DomainCertificate(name)
	}
	return nil
}

// visitsDomain reports whether the client's handshake names a custom domain.
func (c *connInfo) visitsDomain() bool {
	return c.service.OnDemandTLS != "" && c.hello != nil && c.service.IsDomain(plainName(c.hello.name))
}

// awaitDomain waits for the first certificate of a custom domain. A certificate authority must not wait, because the
// order waits for it.
func (c *session) awaitDomain() {
	site, name := &c.service.Service, plainName(c.hello.name)
	if c.server.domains != nil && !c.hello.wantsChallenge && !c.server.isChallenged(site, name) {
		c.server.domains.AwaitDomain(c.listener.cutoff, site, name, c.peer.Addr())
	}
}
