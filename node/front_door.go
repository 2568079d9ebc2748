package node

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
)

// meshTime returns mesh time, or this machine's time without a mesh.
func (n *Node) meshTime() time.Time {
	if m := n.db.Replication(); m != nil {
		return m.Now()
	}
	return n.opts.Now()
}

// POPs implements api.FrontDoor.
func (n *Node) POPs(ctx context.Context) ([]api.POPInfo, error) { return n.pops.List(ctx) }

// DrainPOP implements api.FrontDoor.
func (n *Node) DrainPOP(ctx context.Context, name string, d api.Drain) error {
	return n.pops.Drain(ctx, name, d)
}

// EnablePOP implements api.FrontDoor.
func (n *Node) EnablePOP(ctx context.Context, name string) error { return n.pops.Enable(ctx, name) }

// Zones implements api.FrontDoor.
func (n *Node) Zones(context.Context) (api.Zones, error) {
	servers := dns.NameServers(n.router.Snapshot().DNSRecords, n.cfg.PublicAddrs, n.db.POPs())
	zones, cfg := api.Zones{Zones: append([]string{}, n.cfg.PublicZones...), Servers: servers}, n.latest.Load()
	countries, err := countryTable(cfg)
	if err == nil && !routerSettings(cfg).KeepsNear {
		zones.RelayedCountries = n.dnsServer.RelayedCountries(countries)
	}
	return zones, err
}

// SetNameServers implements api.FrontDoor. It replaces the name servers of the public zones.
func (n *Node) SetNameServers(ctx context.Context, names []string) error {
	public := append([]poplist.POP{n.configuredPOP()}, n.db.POPs().Peers...)
	rows, err := dns.NameServerRows(names, func(name string) (poplist.POP, error) {
		if at := slices.IndexFunc(public, func(p poplist.POP) bool { return p.Name == name }); at >= 0 {
			return public[at], nil
		}
		return poplist.POP{}, n.pops.NotFound(ctx, name)
	})
	if err != nil {
		return err
	}
	return n.db.Write(ctx, func(tx *sqlite.Tx) error {
		return dns.ReplaceNameServers(tx, n.router.Snapshot().DNSRecords, rows)
	})
}

// configuredPOP returns this POP as its configuration describes it, which needs no mesh.
func (n *Node) configuredPOP() poplist.POP {
	return poplist.POP{Name: n.self.Node, Region: n.self.Region, Position: n.self.Position, Addr: n.cfg.AdvertiseAddr, PublicAddrs: n.cfg.PublicAddrs, NameServer: len(n.cfg.PublicZones) > 0}
}

// regionIsEmpty reports whether a region has no POP, no country and no position.
func (n *Node) regionIsEmpty(region geo.Region) bool {
	at := func(p poplist.POP) bool { return p.Region == region }
	return !n.router.Snapshot().Positions[region].Known() && !n.geo.HasRegion(region) && region != n.self.Region && !slices.ContainsFunc(n.db.POPs().Peers, at)
}
