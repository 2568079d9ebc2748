// Package certificates has the certificates of one POP: those in files, and those that are ordered from
// an authority for services.
//
//	c, err := certificates.Open(dir, log)
//	go c.Run(ctx)                                // follows the files
//	go c.Order(ctx, cfg, mesh, key, server, log) // unless the database is read-only
//	cert, err := c.ForAPI(hello)
//
// Package proxy/certs reads the files, and package acme places the orders.
package certificates

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/acme"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/certs"
	"github.com/rs/zerolog"
)

// Certificates has the certificates of a POP. It implements proxy.Certificates and
// proxy.ChallengeCertificates.
type Certificates struct {
	*certs.Store
	authority *x509.CertPool // see TrustAuthority
	manager   atomic.Pointer[acme.Manager]
}

// Open reads the certificates in a directory, or none if dir is "".
func Open(dir string, log zerolog.Logger) (*Certificates, error) {
	log = log.With().Str("component", "certs").Logger()
	if dir == "" {
		return &Certificates{Store: certs.New(log)}, nil
	}
	store, err := certs.Open(dir, log)
	return &Certificates{Store: store}, err
}

// TrustAuthority reads a PEM file with the authorities that may sign the TLS certificate of the ACME
// server itself. Without it, these are the system's authorities.
func (c *Certificates) TrustAuthority(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	c.authority = x509.NewCertPool()
	if !c.authority.AppendCertsFromPEM(text) {
		return fmt.Errorf("%s has no certificate in PEM", file)
	}
	return nil
}

// Order orders the certificates of services that want it, until ctx ends. It gives server its handler.
func (c *Certificates) Order(ctx context.Context, cfg acme.Config, m acme.Mesh, own acme.Identity, server *HTTPServer, log zerolog.Logger) {
	log = log.With().Str("component", "acme").Logger()
	cfg.Authority = c.authority
	manager := acme.New(cfg, m, own, c.Store, log)
	c.manager.Store(manager)
	server.SetHandler(manager)
	_ = manager.Run(ctx) // returns only when ctx ends
}

// ChallengeCertificate implements proxy.ChallengeCertificates.
func (c *Certificates) ChallengeCertificate(name string) *tls.Certificate {
	if m := c.manager.Load(); m != nil {
		return m.ChallengeCertificate(name)
	}
	return nil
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
	if err == nil && cert == nil {
		err = fmt.Errorf("this POP has no certificate for %q: EDGEPROXY_CERT_DIR or a service with one from an authority gives it one", client.ServerName)
	}
	return cert, err
}

// List returns all certificates, and the problems of files and of the orders in the snapshot.
func (c *Certificates) List(snap *mesh.Snapshot) (all []api.Certificate) {
	for _, x := range c.Info() {
		all = append(all, api.Certificate{File: x.File, Names: x.Names, NotAfter: x.NotAfter})
	}
	for _, p := range c.Problems() {
		all = append(all, api.Certificate{File: p.File, Problem: p.Message})
	}
	for _, x := range snap.Certs {
		if x.Problem != "" {
			all = append(all, api.Certificate{File: "acme " + strings.Join(x.Names, ","), Problem: "not ordered: " + x.Problem})
		}
	}
	return all
}
