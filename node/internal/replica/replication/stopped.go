package replication

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/node/internal/members/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/members/questions"
)

// stopNoticeTimeout is the longest time by which the notice delays a shutdown.
const stopNoticeTimeout = 500 * time.Millisecond

// AddStopNotice makes a POP remember which others have stopped, for poplist.List.Stopped. It returns the function that
// tells them that this one has. Call that after the last client is gone, and not if a successor serves.
func AddStopNotice(x *questions.Exchange, current func() *Replication) (send func(context.Context)) {
	tell := questions.Add(x, "stopped", "noted", func(_ context.Context, peer, nonce string) (bool, error) {
		r := current()
		r.knownPeers.SetStopped(peer, nonce)
		r.Membership.popList.Store(nil)
		r.Membership.Refresh() // saves it
		return true, nil
	})
	return func(ctx context.Context) {
		r := current()
		if r == nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, stopNoticeTimeout)
		defer cancel()
		streams := r.streams.Peers()
		isGone := func(p poplist.POP) bool {
			return slices.ContainsFunc(streams, func(s gossip.PeerStatus) bool { return s.Node == p.Name && !s.Connected })
		}
		tell(ctx, slices.DeleteFunc(slices.Clone(r.POPs().Alive), isGone), r.Membership.nonce)
	}
}
