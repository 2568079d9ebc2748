package admin

import (
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/dns"
)

// Zones carries out api.Client.Zones.
func (r *Running) Zones(context.Context) (api.Zones, error) {
	servers := dns.NameServers(r.router.Snapshot().DNSRecords, r.Parts.Self.PublicAddrs, r.Parts.DB.POPs())
	relayed, err := r.Parts.Process.RelayedCountries()
	return api.Zones{Zones: append([]string{}, r.Parts.DNSRecords.Zones...), Servers: servers, RelayedCountries: relayed}, err
}

// SetNameServers carries out api.Client.SetNameServers. It replaces the name servers of the public zones.
func (r *Running) SetNameServers(ctx context.Context, names []string) error {
	public := append([]poplist.POP{r.Parts.Self}, r.Parts.DB.POPs().Peers...)
	rows, err := dns.NameServerRows(names, func(name string) (poplist.POP, error) {
		if at := slices.IndexFunc(public, func(p poplist.POP) bool { return p.Name == name }); at >= 0 {
			return public[at], nil
		}
		return poplist.POP{}, r.Parts.POPs.NotFound(name)
	})
	if err != nil {
		return err
	}
	return r.Parts.DB.Write(ctx, func(tx *sqlite.Tx) error {
		return dns.ReplaceNameServers(tx, r.router.Snapshot().DNSRecords, rows)
	})
}

// RotateWG carries out api.Client.RotateWG.
func (r *Running) RotateWG(ctx context.Context) (api.WGRotation, error) {
	m, err := r.Parts.DB.RequireReplication()
	if err != nil {
		return api.WGRotation{}, err
	}
	return r.Parts.Overlay.Rotate(ctx, m.ForOverlay())
}

// AddWGPeer carries out api.Client.AddWGPeer. It refuses a peer that would take something from
// another one.
func (r *Running) AddWGPeer(ctx context.Context, p api.WGPeer) (api.WGPeer, error) {
	m, err := r.Parts.DB.RequireReplication()
	if err != nil {
		return p, err
	}
	return r.Parts.Overlay.AddPeer(ctx, p, m.Now().UnixMilli(), r.Parts.DB.Write)
}

// RemoveWGPeer carries out api.Client.RemoveWGPeer.
func (r *Running) RemoveWGPeer(ctx context.Context, name string) error {
	return r.Parts.Overlay.RemovePeer(ctx, name, r.Parts.DB.Write)
}
