package overlay

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/wg"
)

// Peers returns the plain devices in the overlay.
func (o *Overlay) Peers() []api.WGPeer {
	all := []api.WGPeer{}
	for _, d := range o.rows.Load().devices {
		p := api.WGPeer{Name: d.Name, Region: d.Region, PublicKey: d.Key.String(), Via: d.Via, Routes: texts(d.Routes)}
		if d.Four.IsValid() {
			p.Address = d.Four.String()
		}
		if d.Six.IsValid() {
			p.Address6 = d.Six.String()
		}
		if d.Endpoint.IsValid() {
			p.Endpoint = d.Endpoint.String()
		}
		all = append(all, p)
	}
	return all
}

// AddPeer adds a plain device, and returns it with its addresses. It refuses a device that would
// take something from another one. now is mesh time in milliseconds. write must return when
// setRows has been called with the result.
func (o *Overlay) AddPeer(ctx context.Context, p api.WGPeer, now int64, write WriteFunc) (api.WGPeer, error) {
	d, err := parsePeer(p)
	if err != nil {
		return p, err
	}
	d.Claimed = now
	rows := o.rows.Load()
	errExists := fmt.Errorf("%w: WireGuard peer %s already exists: remove it first, or choose another name", api.ErrConflict, d.Name)
	if slices.ContainsFunc(rows.devices, func(x wg.Device) bool { return x.Name == d.Name }) {
		return p, errExists
	}
	for _, name := range d.Via {
		if !slices.ContainsFunc(rows.pops, func(x wg.POP) bool { return x.Name == name }) {
			return p, &mesh.FieldError{Field: "via", Message: fmt.Sprintf("no POP %s is in the overlay: \"edgeproxy pop list\" lists the POPs", name)}
		}
	}
	if slices.ContainsFunc(rows.pops, func(x wg.POP) bool { return x.Name == d.Name }) {
		return p, fmt.Errorf("%w: %s is a POP: choose another name for the WireGuard peer", api.ErrConflict, d.Name)
	}
	if !d.Four.IsValid() {
		d.Four = o.networks.DeviceFour(d.Name, d.Region, rows.claimedByOthers(""))
	}
	if !d.Six.IsValid() {
		d.Six = o.networks.DeviceSix(d.Name, d.Region)
	}
	_, problems := wg.Settle(rows.pops, append(slices.Clone(rows.devices), d), o.networks, o.currentRoster())
	for _, problem := range problems {
		if problem.Name == d.Name {
			return p, fmt.Errorf("%w: %s", api.ErrConflict, problem)
		}
	}
	err = write(ctx, func(tx *sqlite.Tx) error {
		if _, found, err := tx.Get(sqlite.WGPeers, d.Name); err != nil || found {
			return cmp.Or(err, errExists)
		}
		return tx.Put(sqlite.WGPeers, d.Name, map[string]any{
			"region": d.Region, "public_key": d.Key.String(), "address": nullIfEmpty(d.Four), "address6": nullIfEmpty(d.Six),
			"endpoint": nullIfEmpty(d.Endpoint), "via": nullIfEmpty(strings.Join(d.Via, ",")), "routes": nullIfEmpty(strings.Join(texts(d.Routes), ",")),
			"claimed_ms": d.Claimed,
		})
	})
	if err != nil {
		return p, err
	}
	o.log.Info().Str("peer", d.Name).Stringer("key", d.Key).Msg("WireGuard peer added to the overlay")
	all := o.Peers()
	i := slices.IndexFunc(all, func(x api.WGPeer) bool { return x.Name == d.Name })
	if i < 0 {
		return p, fmt.Errorf("%w: another change removed WireGuard peer %s while it was being added; add it again if you need it", api.ErrConflict, d.Name)
	}
	return all[i], nil
}

// parsePeer parses the peer in a request.
func parsePeer(p api.WGPeer) (d wg.Device, err error) {
	bad := func(field, format string, args ...any) (wg.Device, error) {
		return wg.Device{}, &mesh.FieldError{Field: field, Message: fmt.Sprintf(format, args...)}
	}
	d = wg.Device{Name: p.Name, Region: p.Region, Via: p.Via}
	if !config.IsNodeName(p.Name) {
		return bad("name", "%q: want 1 to 63 characters from A-Z, a-z, 0-9, dot, _ and -", p.Name)
	}
	if !config.IsRegion(p.Region) {
		return bad("region", "%q: want 1 to 32 characters from a-z, 0-9, _ and -", p.Region)
	}
	if d.Key, err = wg.ParseKey(p.PublicKey); err != nil {
		return bad("public_key", "%q: %v", p.PublicKey, err)
	}
	if p.Address != "" {
		if d.Four, err = netip.ParseAddr(p.Address); err != nil || !d.Four.Is4() {
			return bad("address", "%q: want an IPv4 address", p.Address)
		}
	}
	if p.Address6 != "" {
		if d.Six, err = netip.ParseAddr(p.Address6); err != nil || !d.Six.Is6() || d.Six.Is4In6() || d.Six.Zone() != "" {
			return bad("address6", "%q: want an IPv6 address", p.Address6)
		}
	}
	if p.Endpoint != "" {
		if d.Endpoint, err = parseEndpoint(p.Endpoint); err != nil {
			return bad("endpoint", "%v", err)
		}
	}
	for _, name := range p.Via {
		if !config.IsNodeName(name) {
			return bad("via", "%q: want the names of POPs", name)
		}
	}
	for _, text := range p.Routes {
		route, err := netip.ParsePrefix(text)
		if err != nil {
			return bad("routes", "%q: want a network, like 192.168.7.0/24", text)
		}
		d.Routes = append(d.Routes, route)
	}
	return d, nil
}

// RemovePeer removes a plain device.
func (o *Overlay) RemovePeer(ctx context.Context, name string, write WriteFunc) error {
	err := write(ctx, func(tx *sqlite.Tx) error {
		found, err := tx.Delete(sqlite.WGPeers, name)
		if err == nil && !found {
			return api.NotFound("peer", name)
		}
		return err
	})
	if err == nil {
		o.log.Info().Str("peer", name).Msg("WireGuard peer removed from the overlay")
	}
	return err
}
