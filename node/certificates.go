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
	server := &certificates.HTTPServer{Addr: n.cfg.HTTPAddr, DefaultListener: n.addrs.Listen, Router: n.router}
	if n.cfg.HTTPAddr == config.Off {
		server.Addr = ""
	}
	cfg := acme.Config{Node: n.installation.Node, Email: n.cfg.ACMEEmail, Directory: n.cfg.ACMEDirectory, Version: n.opts.Version}
	n.certs.Order(ctx, cfg, acmeMesh{n, server}, m.Key(), server, n.log)
}
