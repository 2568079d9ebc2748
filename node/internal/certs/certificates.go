// Package certs has the certificates of one POP: those in files, and those that are ordered from
// an authority for services.
//
//	c, err := certs.Open(dir, database, log)
//	c.LoadOrdered(cfg, mesh, key, log) // before the first client
//	go c.Run(ctx)                      // follows the files and orders
//	cert, err := c.ForAPI(hello)
//
// Package node/internal/certs/certstore reads the files, and package acme places the orders.
//
// An HTTPServer answers authorities at port 80, and redirects clients to HTTPS (http.go).
package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/internal/dnsprovider"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/acme"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/certstore"
	"github.com/rs/zerolog"
)

// Certificates has the certificates of a POP. It implements proxy.Certificates and proxy.Domains.
type Certificates struct {
	*certstore.Store
	DNS *dnsprovider.Provider // set it before LoadOrdered

	authority *x509.CertPool // see TrustAuthority
	mesh      *Mesh
	manager   *acme.Manager
	apiNames  sync.Map // the joined names of each certificate that the API has served
}

// Open reads the certificates in a directory, or none if dir is "". database is the path of the POP's database.
func Open(dir, database string, log zerolog.Logger) (*Certificates, error) {
	log = log.With().Str("component", "certs").Logger()
	if dir == "" {
		return &Certificates{Store: certstore.New(log)}, nil
	}
	store, err := certstore.Open(dir, database, log)
	return &Certificates{Store: store}, err
}

// TrustAuthority reads a PEM file with the authorities that may sign the TLS certificate of the ACME
// server itself. Without it, these are the system's authorities.
func (c *Certificates) TrustAuthority(file string) error {
	text, err := disk.ReadFile(file)
	if err != nil {
		return err
	}
	c.authority = x509.NewCertPool()
	if !c.authority.AppendCertsFromPEM(text) {
		return fmt.Errorf("%s contains no certificate in PEM format", file)
	}
	return nil
}

// LoadOrdered adds the ordered certificates in the POP's rows. Call it once, before the methods below.
func (c *Certificates) LoadOrdered(cfg acme.Config, m *Mesh, own acme.Identity, log zerolog.Logger) {
	cfg.Authority, m.self, m.directory = c.authority, cfg.Node, poptags.DirectoryHash(cfg.Directory)
	cfg.DNS, m.hasDNS = c.DNS, c.DNS.Client != nil
	c.mesh, c.manager = m, acme.New(cfg, m, own, c.Store, log.With().Str("component", "acme").Logger())
	m.HTTP.handler = c.manager
	c.manager.Load()
}

// Run follows the files, and orders the certificates that services need, until ctx ends.
func (c *Certificates) Run(ctx context.Context) {
	var all sync.WaitGroup
	all.Go(func() { _ = c.Store.Run(ctx) })   // it never fails
	all.Go(func() { _ = c.manager.Run(ctx) }) // it never fails
	all.Wait()
}

// GetCertificate implements proxy.Certificates. Before it gives up, it reads the newest rows: a service may
// have got a name in this moment for which there is an ordered certificate.
func (c *Certificates) GetCertificate(client *tls.ClientHelloInfo, names []string) (*tls.Certificate, error) {
	if cert, err := c.Store.GetCertificate(client, names); cert != nil || err != nil {
		return cert, err
	}
	c.manager.Load()
	return c.Store.GetCertificate(client, names)
}

// ChallengeCertificate implements proxy.Certificates.
func (c *Certificates) ChallengeCertificate(name string) *tls.Certificate {
	return c.manager.ChallengeCertificate(name)
}

// HTTPChallenges returns the open challenges of type http-01, for the proxy.
func (c *Certificates) HTTPChallenges() (open []mesh.Challenge) {
	for x := range c.mesh.Router.Snapshot().Certs.Challenges() {
		if x.Type == "http-01" {
			open = append(open, x)
		}
	}
	return open
}

// FirstEnd returns the time at which the first of the certificates for these names expires, or nil if
// there is none.
func (c *Certificates) FirstEnd(names []string) (first *time.Time) {
	for _, name := range names {
		if end, ok := c.Until(name); ok && (first == nil || end.Before(*first)) {
			first = &end
		}
	}
	return first
}

// ForAPI returns the certificate for a client of the API. A client that names no host gets any
// certificate.
func (c *Certificates) ForAPI(client *tls.ClientHelloInfo) (*tls.Certificate, error) {
	var names []string
	for _, known := range c.Info() {
		names = append(names, known.Names...)
	}
	cert, err := c.GetCertificate(client, names)
	if cert != nil {
		c.apiNames.Store(strings.Join(cert.Leaf.DNSNames, ","), true)
	}
	if err == nil && cert == nil {
		err = fmt.Errorf("this POP has no certificate for %q: put one into EDGEPROXY_CERT_DIR, or add the name to a service with --cert acme", client.ServerName)
	}
	return cert, err
}
