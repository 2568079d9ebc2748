package node

import (
	"context"
	"fmt"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
	"github.com/edgeproxy/edgeproxy/node/internal/dns/nameserver"
)

// openDNS creates the server if DNS is on, for the sockets that are open.
func (n *Node) openDNS(cfg *config.Config) (err error) {
	if n.sockets.DNS == nil {
		return nil
	}
	n.dnsServer, err = dns.New(dns.Config{
		Self: n.configuredPOP(), Upgraded: n.opts.Estate.Succeeds(),
		DNS: nameserver.Config{Domain: cfg.DNSDomain, Overlay: cfg.WGNetworks, Forward: cfg.DNSForward, Public: cfg.PublicZones, Clients: cfg.DNSClients},
	}, dns.Parts{Mesh: &n.db, Router: n.router, Countries: n.geo, Health: n.health, Overlay: n.overlay, POPs: n.pops, Readiness: n.readiness}, n.log)
	if err != nil {
		return fmt.Errorf("%s: %w", cfg.Origin("dns_domain"), err)
	}
	return nil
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
