package replication

import (
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/pops"
)

// silenceLimit is the time without data after which a record stream is checked. A peer reports its
// load at least once a second.
const silenceLimit = 2 * time.Second

// Paths returns the path to each POP with which this one has a record stream. It leaves out POPs
// that are silent, because a stream stays until another one replaces it.
func (r *Replication) Paths() map[string]poplist.Path { return r.pathsTo(r.streams.Peers()) }

func (r *Replication) pathsTo(peers []gossip.PeerStatus) map[string]poplist.Path {
	paths, list := make(map[string]poplist.Path, len(peers)), r.POPs()
	for _, p := range peers {
		if heard, ok := r.LastHeard(p.Node); p.Connected && list.IsAlive(p.Node) && (!ok || time.Since(heard) <= pops.SilentAfter) {
			paths[p.Node] = poplist.Path{Via: p.Via, RTT: new(milliseconds(p.RTT)), Since: p.Since, Streams: p.Streams, IsNeighbour: p.Neighbour}
		}
	}
	return paths
}

// Pings returns the round trip to each POP with which this one keeps a record stream, or 0 if it is not known.
func (r *Replication) Pings() map[string]time.Duration {
	pings := map[string]time.Duration{}
	for _, p := range r.streams.Peers() {
		pings[p.Node] = p.RTT
	}
	return pings
}

// smallMTUPeers returns the POPs to which the path drops large packets.
func smallMTUPeers(peers []gossip.PeerStatus) (names []string) {
	for _, p := range peers {
		if p.SmallMTU {
			names = append(names, p.Node)
		}
	}
	return names
}

// onPathChanged gives the backends behind a POP a new chance, and moves new clients to the new path.
func (r *Replication) onPathChanged(peer string) {
	snap := r.db.Router.Snapshot()
	p, _ := r.POPs().Get(peer)
	for b := range snap.Backends.Where(mesh.Remote).All() {
		if mesh.Reaches(b.Through, peer, p.Region) {
			r.db.Router.Readmit(b.ID)
		}
	}
	r.cfg.POP.RenewLinks(peer)
}
