package replication

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/clusterkeys"
)

// Members returns the members of the mesh for the API, with this POP and those that died before its start.
func (r *Replication) Members() []api.Member {
	all := []api.Member{}
	members := r.Membership.Members()
	for _, m := range r.absentMembers(r.POPs()) {
		if i, seen := slices.BinarySearchFunc(members, m, func(a, b membership.Member) int { return cmp.Compare(a.Name, b.Name) }); !seen && m.Status != "" {
			members = slices.Insert(members, i, m)
		}
	}
	for _, x := range members {
		view := api.Member{Name: x.Name, Region: x.Tags[poptags.Region], Addr: x.Addr.String(), Status: x.Status, Tags: x.Tags}
		if x.HasRTT || x.Self {
			view.RTT = new(milliseconds(x.RTT))
		}
		all = append(all, view)
	}
	return all
}

// Status returns the mesh's part of the POP's status.
func (r *Replication) Status(ctx context.Context) (api.MeshStatus, error) {
	digest, err := r.db.Store.Digest(ctx)
	if err != nil {
		return api.MeshStatus{}, err
	}
	st := api.MeshStatus{
		Members: r.Members(), Peers: []api.PeerStatus{}, Waiting: r.Membership.pool.Waiting(),
		Offset: milliseconds(r.streams.Offset()), Repairs: r.records.Repairs(), Error: r.records.Unsent(),
		Fingerprint: clusterkeys.Fingerprint(r.key.Public()),
		Records: api.RecordStatus{
			Digest: digest.Sum.String(), Rows: digest.Rows, Tombstones: digest.Tombstones, KeptTombstones: digest.Kept,
			Quarantined: digest.Quarantined,
			Missing:     r.missingWrites(),
		},
	}
	for _, p := range r.streams.Peers() {
		isRemoved := !r.knownPeers.Contains(p.Node) && r.clusterKeys.StoredID() == "" // with an unconfirmed key, no member becomes known
		if isRemoved && !p.Connected {
			continue
		}
		st.Peers = append(st.Peers, api.PeerStatus{Node: p.Node, Connected: p.Connected, Lag: milliseconds(p.Lag), Queued: p.Queued,
			Offset: milliseconds(p.Offset), Error: p.Err, Via: p.Via})
	}
	return st, nil
}

// Digest returns the digest of this POP's rows, or "" if the database cannot be read. It waits for the
// database only while the store has to read its state again.
func (r *Replication) Digest(ctx context.Context) string {
	digest, err := r.db.Store.Digest(ctx)
	if err != nil {
		return ""
	}
	return digest.Sum.String()
}

// missingWrites returns the number of writes that a peer has and this POP lacks: the largest gap in the
// writes of one origin. It leaves out origins that may be retired, so that it need not wait for the disk.
func (r *Replication) missingWrites() (n uint64) {
	local := r.streams.Heads()
	newestRetired := retirement.NewestEpoch(local)
	for _, p := range r.streams.Peers() {
		for _, gap := range local.Missing(p.Heads) {
			if mayBeRetired := gap.From == 0 && gap.Origin.Epoch <= newestRetired; !mayBeRetired {
				n = max(n, gap.To-gap.From)
			}
		}
	}
	return n
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
