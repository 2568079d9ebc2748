package node

import (
	"context"
	"fmt"

	"github.com/edgeproxy/edgeproxy/acme"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/node/internal/certificates"
	"github.com/rs/zerolog"
)

func openCertificates(cfg *config.Config, log zerolog.Logger) (*certificates.Certificates, error) {
	c, err := certificates.Open(cfg.CertDir, log)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.Origin("cert_dir"), err)
	}
	if cfg.ACMEAuthority != "" {
		if err := c.TrustAuthority(cfg.ACMEAuthority); err != nil {
			return nil, fmt.Errorf("%s: %w", cfg.Origin("acme_ca"), err)
		}
	}
	return c, nil
}

// orderCertificates orders the certificates of services that want it, until ctx ends.
func (n *Node) orderCertificates(ctx context.Context) {
	m := n.db.Replication()
	if m == nil {
		return // a read-only database
	}
	cfg := acme.Config{Node: n.installation.Node, Email: n.cfg.ACMEEmail, Directory: n.cfg.ACMEDirectory, Version: n.opts.Version}
	n.certs.Order(ctx, cfg, acmeMesh{n, n.httpServer}, m.Key(), n.httpServer, n.log)
}

// httpAddr returns the address for plain HTTP, or "" if this POP must not listen there.
func (n *Node) httpAddr() string {
	if n.cfg.HTTPAddr == config.Off || n.db.Store().ReadOnly() { // a read-only POP takes no part in orders
		return ""
	}
	return n.cfg.HTTPAddr
}
