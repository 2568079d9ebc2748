package overlay

import (
	"math"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/wg"
)

// previousOwners returns the roster that decides which POP keeps a key that several claim.
// This POP always keeps its own key, even if another one claimed it while this POP was off.
func (o *Overlay) previousOwners() wg.Roster {
	own := wg.POP{Name: o.node}
	own.Key, own.Next = o.keys.public()
	before := wg.Roster{POPs: []wg.POP{own}, Devices: o.roster.Devices}
	for _, p := range o.roster.POPs {
		if p.Name != o.node && p.Key != own.Key && p.Next != own.Key {
			before.POPs = append(before.POPs, p)
		}
	}
	return before
}

// currentRoster returns the last settled roster. It is empty if the overlay is off.
func (o *Overlay) currentRoster() wg.Roster {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.roster
}

// Roster returns the POPs and plain devices that are in the overlay. It also knows them if the
// overlay of this POP is off.
func (o *Overlay) Roster() wg.Roster {
	if !o.isOff() {
		return o.currentRoster()
	}
	rows := o.rows.Load()
	roster, _ := wg.Settle(rows.pops, rows.devices, o.networks, wg.Roster{})
	return roster
}

// POPs returns the rows of the POPs, by name. It must not be changed.
func (o *Overlay) POPs() []wg.POP { return o.rows.Load().pops }

// logProblems logs problems that are new.
func (o *Overlay) logProblems(problems []wg.Problem) {
	for _, p := range problems {
		if !slices.Contains(o.problems, p) {
			o.log.Warn().Str("peer", p.Name).Str("what", p.Message).Msg("invalid or conflicting overlay configuration of a POP or WireGuard peer")
		}
	}
}

// detectNewKeys records which POPs already use the next key that they announced. From then
// on traffic to them uses that key, even before their row changes.
func (o *Overlay) detectNewKeys(rows *tables) {
	if !slices.ContainsFunc(rows.pops, func(p wg.POP) bool { return p.Next != (wg.Key{}) }) {
		clear(o.newKeys)
		return
	}
	peers, err := o.device.Peers()
	if err != nil {
		return
	}
	for _, p := range rows.pops {
		if slices.ContainsFunc(peers, func(s wg.Status) bool { return s.Key == p.Next && !s.Handshake.IsZero() }) {
			o.newKeys[p.Name] = p.Next
		}
	}
}

// currentPOPs returns the POPs in the rows, with their current state. POPs that have left
// the mesh are missing. A POP without a row is added from its tags, because otherwise
// record streams could not go through the overlay.
func (o *Overlay) currentPOPs(rows *tables, list *poplist.List, r Replication, now time.Time) (pops []wg.POP) {
	heard, disconnected, paths := map[string]time.Time{}, r.Disconnected(), r.Paths()
	for _, report := range o.router.Reported(now) {
		heard[report.POP] = report.At
	}
	for _, x := range list.Peers {
		if _, exists := rows.pop(x.Name); !exists {
			if p, ok := o.popFromTag(x); ok {
				pops = append(pops, p)
			}
		}
	}
	pops = append(pops, rows.pops...)
	if o.CarriesStreams() {
		o.expectTagKeys(pops, list.Peers)
	}
	if _, exists := rows.pop(o.node); !exists { // the row is not written yet
		own := wg.POP{Name: o.node, Region: o.cfg.Region, Topology: o.layout.Topology, Endpoint: o.endpoint(list.Self.Addr), Claimed: math.MaxInt64}
		own.Key, own.Next = o.keys.public()
		own.Six = o.ownIPv6()
		pops = append(pops, own)
	}
	pops = slices.DeleteFunc(pops, func(p wg.POP) bool {
		x, _ := list.Get(p.Name)
		return x.Left
	})
	for i := range pops {
		p := &pops[i]
		lease := carrierLease
		if disconnected[p.Name] {
			lease = disconnectedLease
		}
		at, known := heard[p.Name]
		direct := paths[p.Name].Via == "" // the overlay's packets take no detour
		p.Alive = p.Name == o.node || list.IsAlive(p.Name) && direct && (!known || now.Sub(at) < lease)
		p.Changed = p.Next != (wg.Key{}) && o.newKeys[p.Name] == p.Next
	}
	return pops
}

// Contains reports whether an address is in an overlay that some POP runs, or in a network behind a plain device.
func (o *Overlay) Contains(a netip.Addr) bool {
	rows := o.rows.Load()
	for _, d := range rows.devices {
		if slices.ContainsFunc(d.Routes, func(route netip.Prefix) bool { return route.Contains(a) }) {
			return true
		}
	}
	return len(rows.pops) > 0 && o.networks.Contains(a)
}
