package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file serves custom domains. A domain can also have a file, as after a move from another proxy. The file is served
// until the last third of its lifetime. From then on, a visit starts an order and does not wait for it.

// DomainCertificate implements proxy.Domains.
func (c *Certificates) DomainCertificate(name string) *tls.Certificate {
	if isFresh(c.Leaf(name), time.Now()) {
		return nil
	}
	return c.manager.DomainCertificate(name)
}

// AwaitDomain implements proxy.Domains.
func (c *Certificates) AwaitDomain(ctx context.Context, site *mesh.Service, name string, client netip.Addr) {
	switch leaf, now := c.Leaf(name), time.Now(); {
	case isFresh(leaf, now):
	case leaf != nil && now.Before(leaf.NotAfter):
		c.manager.Demand(ctx, site, name, client)
	default:
		c.manager.AwaitDomain(ctx, site, name, client)
	}
}

// isFresh reports whether a certificate, which may be nil, has more than a third of its lifetime left.
func isFresh(leaf *x509.Certificate, now time.Time) bool {
	return leaf != nil && leaf.NotAfter.Sub(now) > leaf.NotAfter.Sub(leaf.NotBefore)/3
}

// DomainWarnings returns the faults that concern all custom domains of a site.
func (c *Certificates) DomainWarnings() (all []api.Warning) {
	for _, f := range c.manager.DomainFaults() {
		all = append(all, api.Warning{App: f.App, Subject: f.App + " " + f.Kind, Text: f.App + ": " + f.Text})
	}
	return all
}

// domainStates returns the custom domains that fail, and an entry with the number of all.
func (c *Certificates) domainStates() []api.CertificateState {
	sum := c.manager.Domains()
	if sum.Apps == nil {
		return nil
	}
	counts := &api.DomainCounts{Total: sum.Total, Waiting: sum.Waiting, Failing: sum.Failing}
	return append(orderStates(sum.Failures), api.CertificateState{Names: []string{"*"}, Apps: sum.Apps, Domains: counts})
}
