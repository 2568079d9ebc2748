package replication

import (
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/clusterkeys"
)

// admit returns an error if a peer that has proved a cluster key must get no stream and no link.
func (r *Replication) admit(peer gossip.Hello) error {
	if err := r.expulsion.Admit(peer.Node, peer.ClusterKey); err != nil {
		return err
	}
	if err := r.clusterKeys.Confirm(peer); err != nil {
		return err
	}
	for _, x := range r.Membership.pool.Members() {
		if x.Name == peer.Node && x.Status == membership.StatusAlive && r.clusterKeys.IsForeign(x) {
			return clusterkeys.ErrForeign
		}
		if x.Name == peer.Node && peer.Nonce != "" && peer.Nonce != x.Tags[membership.NonceTag] && r.Membership.behindNAT.Load() && x.Tags[poptags.NAT] == "" {
			go r.rejoin(x) // it has restarted, and may not know this POP
		}
	}
	if r.expulsion.IsRemoved(peer.Node) {
		defer r.Membership.Refresh() // it has joined again
	}
	if peer.Nonce != "" {
		r.knownPeers.SetRunning(peer.Node, peer.Nonce) // the membership can learn it much later
	}
	loops.Wake(r.stateTransfer.peerAdmitted)
	return r.db.KnownKeys.Verify(peer)
}

// screenMembers returns serf's members as the other parts of this POP must see them. Those of another mesh
// and lost ephemeral ones are missing, and expelled ones have left. One whose record stream works has not failed.
// While the configured key is unconfirmed, this POP is alone.
func (r *Replication) screenMembers(members []membership.Member) (screened []membership.Member) {
	unconfirmed := r.clusterKeys.StoredID() != ""
	for _, x := range members {
		if !x.Self && (unconfirmed || r.clusterKeys.IsForeign(x)) {
			continue
		}
		if x.Status == membership.StatusFailed && r.streams.Answers(x.Name, x.Tags[membership.NonceTag]) {
			x.Status = membership.StatusAlive // serf's probes do not pass its NAT
		}
		if x.Status == membership.StatusFailed && poptags.IsEphemeral(x.Tags) && !r.knownPeers.Contains(x.Name) {
			continue // serf still tries to reach it
		}
		if !x.Self && r.expulsion.Excludes(x.Name) {
			x.Status = membership.StatusLeft
		}
		screened = append(screened, x)
	}
	return screened
}

// livePeers returns the other POPs that are alive among members that are not screened.
func livePeers(members []membership.Member) []gossip.Peer {
	alive, _ := streamPeers(poplist.New(members, nil, nil))
	return alive
}
