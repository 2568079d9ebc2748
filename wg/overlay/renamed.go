package overlay

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/wg"
)

// handshakeLife is the time after which WireGuard rejects a session that had no new
// handshake (RejectAfterTime).
const handshakeLife = 180 * time.Second

// dropEarlierNames removes the rows that POPs have left behind under an earlier name. Such a
// row has the same key as the new one, and would keep it: the first claim counts.
//
// Any member can claim any key, so the new name needs a proof: the key has made a handshake
// from its address after the last sign of life of the old name.
func (o *Overlay) dropEarlierNames(pops []wg.POP, alivePOPs []poplist.POP, now time.Time) []wg.POP {
	alive := map[string]netip.Addr{}
	for _, p := range alivePOPs {
		alive[p.Name], o.lastAlive[p.Name] = p.Addr, now
	}
	// Only a handshake that is not older than that is a proof.
	maps.DeleteFunc(o.lastAlive, func(_ string, at time.Time) bool { return now.Sub(at) > handshakeLife })
	claims := map[wg.Key]int{}
	for _, p := range pops {
		claims[p.Key]++
	}
	if len(claims) == len(pops) {
		return pops
	}
	proven, oldNames := map[wg.Key]netip.Addr{}, map[wg.Key]time.Time{}
	for _, p := range pops {
		if _, is := alive[p.Name]; !is {
			oldNames[p.Key] = slices.MaxFunc([]time.Time{o.startedAt, oldNames[p.Key], o.lastAlive[p.Name]}, time.Time.Compare)
		}
	}
	peers, _ := o.device.Peers() // without them no name is proven
	for _, s := range peers {
		if last, is := oldNames[s.Key]; is && s.Handshake.After(last) && now.Sub(s.Handshake) < handshakeLife {
			proven[s.Key] = s.Endpoint.Addr().Unmap()
		}
	}
	newName := map[wg.Key]string{}
	for _, p := range pops {
		if at, ok := alive[p.Name]; ok && claims[p.Key] > 1 && at.IsValid() && proven[p.Key] == at {
			newName[p.Key] = p.Name
		}
	}
	own, _ := o.keys.public()
	newName[own] = o.node
	o.roster.POPs = slices.Clone(o.roster.POPs) // others may read it
	return slices.DeleteFunc(pops, func(p wg.POP) bool {
		_, is := alive[p.Name]
		name := newName[p.Key]
		if is || name == "" || name == p.Name {
			return false
		}
		for i := range o.roster.POPs { // the roster decides which POP keeps a key
			if o.roster.POPs[i].Name == p.Name {
				o.roster.POPs[i].Name = name
				o.log.Info().Str("was", p.Name).Str("peer", name).Msg("POP renamed in the overlay")
			}
		}
		return true
	})
}
