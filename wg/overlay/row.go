package overlay

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/wg"
)

// removeOwnRow requests the deletion of this POP's row, which is left over from when the
// overlay was on.
func (o *Overlay) removeOwnRow() {
	if _, exists := o.rows.Load().pop(o.node); exists {
		o.ownRow.request(&wg.POP{})
	}
}

// updateOwnRow requests a write of this POP's row if it is not up to date.
func (o *Overlay) updateOwnRow(r Replication, rows *tables, roster wg.Roster, selfAddr netip.Addr) {
	current, next := o.keys.public()
	previous, exists := rows.pop(o.node)
	own := previous
	own.Name, own.Region, own.Key, own.Next = o.node, o.cfg.Region, current, next
	own.Six, own.Topology, own.Endpoint = o.ownIPv6(), o.layout.Topology, o.endpoint(selfAddr)
	own.Alive, own.Changed = false, false
	if !r.Joining() { // otherwise this POP does not know the others' addresses yet
		hasIPv4 := slices.ContainsFunc(roster.POPs, func(p wg.POP) bool { return p.Name == o.node && p.Four.IsValid() })
		if !hasIPv4 {
			own.Four = o.networks.POPFour(o.node, rows.claimedByOthers(o.node))
		}
	}
	if own.Claimed == 0 {
		now, known := r.Now()
		if !known {
			return // a claim with a wrong time could win over earlier ones
		}
		own.Claimed = now
	}
	if exists && own == previous {
		o.ownRow.request(nil)
		return
	}
	o.ownRow.request(&own)
}

// endpoint returns the address to which other POPs send: the configured one, or the one
// that the membership has for this POP.
func (o *Overlay) endpoint(selfAddr netip.Addr) netip.AddrPort {
	switch {
	case o.cfg.WGEndpoint == "none":
		return netip.AddrPort{}
	case o.cfg.WGEndpoint != "":
		at, _ := netip.ParseAddrPort(o.cfg.WGEndpoint) // package config has validated it
		return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
	case selfAddr.IsValid():
		return netip.AddrPortFrom(selfAddr, o.device.Port())
	}
	return netip.AddrPort{}
}

// ownRow is this POP's row in the table wg_pops. Overlay.WriteRow writes it, because that belongs to
// the data layer and can get stuck with it.
type ownRow struct {
	wanted  atomic.Pointer[wg.POP] // as it should be, without a name if it should be deleted; nil if it is right
	changed chan struct{}          // size 1: wanted has changed
	failure atomic.Pointer[string] // why wanted is not written, or nil
}

// request makes WriteRow write this row, or delete the POP's row if this one has no name. nil means
// that the row in the table is right.
func (r *ownRow) request(row *wg.POP) {
	if old := r.wanted.Swap(row); row == nil || old != nil && *old == *row {
		return
	}
	loops.Wake(r.changed)
}

// WriteRow keeps this POP's row as it should be until ctx ends.
func (o *Overlay) WriteRow(ctx context.Context, write WriteFunc) {
	ticker := loops.NewTicker(interval) // for failed writes, and for requests to a data layer that was replaced
	defer ticker.Stop()
	for {
		if row := o.ownRow.wanted.Load(); row != nil {
			err := write(ctx, func(tx *sqlite.Tx) error { return putRow(tx, o.node, row) })
			if ctx.Err() != nil {
				return
			}
			o.setRowFailure(err)
			if err == nil {
				o.ownRow.wanted.CompareAndSwap(row, nil)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-o.ownRow.changed:
		case <-ticker.C:
		}
	}
}

// setRowFailure records why this POP's row could not be written, or nil if it was.
func (o *Overlay) setRowFailure(err error) {
	if err == nil {
		o.ownRow.failure.Store(nil)
		return
	}
	text := "cannot write this POP's overlay row (its WireGuard public key and addresses) yet: " + err.Error()
	if old := o.ownRow.failure.Swap(&text); old == nil || *old != text {
		o.log.Warn().Err(err).Msg("cannot write this POP's overlay row (its WireGuard public key and addresses) yet")
	}
}

func putRow(tx *sqlite.Tx, node string, row *wg.POP) error {
	if row.Name == "" {
		_, err := tx.Delete(sqlite.WGPops, node)
		return err
	}
	return tx.Put(sqlite.WGPops, node, map[string]any{
		"region": row.Region, "public_key": row.Key.String(), "next_key": nullIfEmpty(row.Next),
		"address": nullIfEmpty(row.Four), "address6": nullIfEmpty(row.Six), "endpoint": nullIfEmpty(row.Endpoint),
		"topology": string(row.Topology), "claimed_ms": row.Claimed,
	})
}

// nullIfEmpty returns the text of v, or nil for NULL if v is the zero value.
func nullIfEmpty[T comparable](v T) any {
	if v == *new(T) {
		return nil
	}
	return fmt.Sprint(v)
}
