package replication

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/node/internal/members/poptags"
)

// acceptance implements keyMembers.
func (r *Replication) acceptance(id string) (yes, no []string) {
	list, local := r.POPs(), r.clusterKeys.IDs()
	for _, p := range list.WithSelf(list.Alive) {
		if poptags.AcceptsKey(p.Tags, id, local) {
			yes = append(yes, p.Name)
		} else {
			no = append(no, p.Name)
		}
	}
	slices.Sort(yes)
	slices.Sort(no)
	return yes, no
}

// absent implements keyMembers.
func (r *Replication) absent() []string {
	return slices.DeleteFunc(r.knownPeers.Names(), r.POPs().IsAlive)
}

// keysChanged implements keyMembers.
func (r *Replication) keysChanged() {
	if err := r.Membership.pool.SetKeys(r.clusterKeys.Gossip()); err != nil {
		r.log.Error().Err(err).Msg("cannot use the new cluster keys for gossip")
	}
	r.Membership.UpdateTags() // asynchronous, because it takes seconds and a stream may wait
	r.streams.KeyringChanged()
}
