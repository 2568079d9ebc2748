package node

import (
	"context"
	"fmt"

	"github.com/edgeproxy/edgeproxy/node/internal/dns"
	"github.com/edgeproxy/edgeproxy/node/internal/dns/nameserver"
)

// newDNSServer returns the server for the sockets that are open, or nil if DNS is off.
func newDNSServer(p *parts) (*dns.Server, error) {
	cfg := p.cfg
	if p.sockets.DNS == nil {
		return nil, nil
	}
	server, err := dns.New(dns.Config{
		Self: p.configuredPOP(), Upgraded: p.opts.Inherited.Succeeds(),
		DNS: nameserver.Config{Domain: cfg.DNSDomain, Overlay: cfg.WGNetworks, Forward: cfg.DNSForward, Public: cfg.PublicZones, Clients: cfg.DNSClients},
	}, dns.Parts{Mesh: &p.db, Router: p.router, Countries: p.geo, Health: p.health, Overlay: p.overlay, POPs: p.pops, Readiness: p.readiness}, p.log)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cfg.Origin("dns_domain"), err)
	}
	return server, nil
}

// serveDNS answers queries until the POP has drained, because clients must still find it by name. In an
// upgrade it ends when the successor answers from the same sockets. Until then it answers from its last
// data.
func (n *Node) serveDNS(ctx, support context.Context) error {
	answering, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	context.AfterFunc(ctx, func() {
		if n.upgrader.Retired() {
			cancel()
			return
		}
		context.AfterFunc(support, cancel)
	})
	select {
	case <-n.dnsServer.Ready():
	case <-ctx.Done():
	}
	return n.dnsServer.Serve(answering, n.sockets.DNS)
}
