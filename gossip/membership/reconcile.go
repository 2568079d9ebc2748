package membership

import (
	"context"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
)

// Intervals of reconcileMembers.
const (
	reconcileInterval = 5 * time.Second  // between two comparisons of serf's list with memberlist's
	maxLeaving        = 10 * time.Second // for which a live member may be listed as leaving; leaving takes 5 s
)

// reconcileMembers compares serf's list of members with memberlist's until ctx ends, and adds live
// nodes that serf has lost.
//
// Serf loses them by a prune (by Forget or `serf force-leave -prune`). It deletes a member up to
// three seconds after the request, without checking again whether the member is alive. If a request
// arrives twice, serf applies the second one to the next node that joins with that name. So a node
// that came back in the meantime, or was never down, would be missing or leaving in all lists until
// it restarts.
//
// serfEvents is the delegate by which memberlist notifies serf. It gets memberlist's own nodes, as
// there are no copies. If a node changes its tags at that moment, serf may read half of them; the
// next update corrects that.
func (p *Pool) reconcileMembers(ctx context.Context, s *serf.Serf, serfEvents memberlist.EventDelegate) {
	ticker := time.NewTicker(reconcileInterval)
	defer ticker.Stop()
	leaving := map[string]time.Time{} // the time since when each live node is listed as leaving
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.memberDeleted:
		case <-ticker.C:
		}
		// Read memberlist's list first: it notifies serf of a new node before it lists the node.
		alive := s.Memberlist().Members()
		serfStatus := map[string]serf.MemberStatus{}
		for _, m := range s.Members() {
			serfStatus[m.Name] = m.Status
		}
		now, stillLeaving := time.Now(), map[string]time.Time{}
		for _, n := range alive {
			status, known := serfStatus[n.Name]
			if known && status != serf.StatusLeaving || n.Name == p.cfg.Node {
				continue
			}
			if known {
				since, wasLeaving := leaving[n.Name]
				if !wasLeaving {
					since = now
				}
				if now.Sub(since) < maxLeaving {
					stillLeaving[n.Name] = since
					continue
				}
				serfEvents.NotifyLeave(n) // serf accepts a leaving member as alive only after this
			}
			p.log.Info().Str("peer", n.Name).Msg("a POP was added back to the mesh: it is still running after \"edgeproxy pop forget\"")
			serfEvents.NotifyJoin(n)
			if !isAlive(s, n.Name) { // it failed or left in the meantime
				serfEvents.NotifyLeave(n)
			}
		}
		leaving = stillLeaving
	}
}

// isAlive reports whether memberlist lists the node as alive.
func isAlive(s *serf.Serf, name string) bool {
	for _, n := range s.Memberlist().Members() {
		if n.Name == name {
			return true
		}
	}
	return false
}
