package mmdb

import (
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/geo"
)

// Network gives the clients of a network a region and a position, whatever the database says.
type Network struct {
	Prefix netip.Prefix
	Region geo.Region
	At     geo.Vector // zero if unknown
}

// SetNetworks replaces the networks. If several contain an address, the smallest counts.
func (r *Resolver) SetNetworks(networks []Network) {
	r.networks.Store(new(slices.SortedFunc(slices.Values(networks), func(a, b Network) int { return b.Prefix.Bits() - a.Prefix.Bits() })))
}

// networkIn returns the smallest of the networks that overlap p, or nil if none does.
func (r *Resolver) networkIn(p netip.Prefix) *Network {
	if networks := r.networks.Load(); networks != nil {
		for i := range *networks {
			if n := &(*networks)[i]; n.Prefix.Overlaps(p) {
				return n
			}
		}
	}
	return nil
}
