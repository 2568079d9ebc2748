package hostnames

import (
	"net/netip"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// sharedSpace is the range of RFC 6598, from which some clusters take the addresses of pods.
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

// Unspread returns the backends without the option spread whose name has several private addresses of one family.
// A nil Resolver has none.
func (r *Resolver) Unspread() (all []mesh.Backend) {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, backends := range r.wanted {
		for _, b := range backends {
			if !b.Spread && hasSeveralPrivate(r.answers[name].addrs) {
				all = append(all, b)
			}
		}
	}
	return all
}

func hasSeveralPrivate(addrs []netip.Addr) bool {
	byLength := map[int]int{}
	for _, addr := range addrs {
		if addr.IsPrivate() || sharedSpace.Contains(addr) {
			byLength[addr.BitLen()]++
		}
	}
	return byLength[32] > 1 || byLength[128] > 1
}
