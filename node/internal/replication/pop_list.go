package replication

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/node/internal/poplist"
)

// maxListAge is the longest time for which a list of POPs is used. Round trips change without an event.
const maxListAge = 250 * time.Millisecond

type cachedList struct {
	list     *poplist.List
	builtAt  time.Time
	expected []string // the known peers at that time
}

// POPs implements poplist.Source.
func (r *Replication) POPs() *poplist.List {
	if c := r.Membership.popList.Load(); c != nil && time.Since(c.builtAt) < maxListAge && slices.Equal(c.expected, r.knownPeers.Names()) {
		return c.list
	}
	return r.buildPOPs(r.Membership.Members())
}

// buildPOPs makes the current list of POPs from the members.
func (r *Replication) buildPOPs(members []membership.Member) *poplist.List {
	expected := r.knownPeers.Names()
	list := poplist.New(members, expected, r.cfg.POP.RegionPositions())
	if len(members) > 0 { // there are none before Join
		r.Membership.popList.Store(&cachedList{list, time.Now(), expected})
	}
	return list
}

// streamPeers returns the POPs that are alive, with their addresses for record streams, and the names of
// those that left.
func streamPeers(list *poplist.List) (alive []gossip.Peer, left []string) {
	for _, p := range list.Alive {
		if p.SyncAddr != "" {
			alive = append(alive, gossip.Peer{Node: p.Name, Addr: p.SyncAddr})
		}
	}
	for _, p := range list.Left {
		left = append(left, p.Name)
	}
	return alive, left
}

// addStatus adds to each peer its round-trip time, whether it has failed, and whether it can carry detours.
func addStatus(peers []gossip.Peer, list *poplist.List) []gossip.Peer {
	for i := range peers {
		p, _ := list.Get(peers[i].Node)
		peers[i].Down, peers[i].RTT, peers[i].Forwards = p.Failed, p.RTT, p.Can(poplist.Detours)
	}
	return peers
}
