package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
)

// lastChangesTimeout limits the wait of sendYieldedChanges.
const lastChangesTimeout = 500 * time.Millisecond

// untilCachesExpire returns a context that ends with ctx, or later if DNS or anycast brings clients to
// this POP. Until then the POP announces that it stops, and continues to serve clients. If no other POP
// is alive it ends at once, because clients could go nowhere else.
func (n *Node) untilCachesExpire(ctx context.Context) context.Context {
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	context.AfterFunc(ctx, func() {
		defer stop()
		if n.upgrader.Retired() || !n.inPublicZone() && len(n.cfg.Anycast) == 0 || len(n.db.POPs().Alive) == 0 {
			return
		}
		n.readiness.SetStopping()
		// systemd would otherwise end the POP before its drain is over.
		notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", (replication.CacheTime + n.latest.Load().Drain + 15*time.Second).Microseconds()))
		n.log.Info().Float64("seconds", replication.CacheTime.Seconds()).Msg("stopping: still accepting clients until DNS and anycast send them elsewhere")
		select {
		case <-time.After(replication.CacheTime):
		case <-n.aborted:
		}
	})
	return serving
}

// inPublicZone reports whether DNS can bring clients to this POP: it has a public address, and a POP answers for
// a public zone.
func (p *process) inPublicZone() bool {
	answers := len(p.cfg.PublicZones) > 0 || slices.ContainsFunc(p.db.POPs().Peers, func(peer poplist.POP) bool { return peer.NameServer })
	return answers && len(p.cfg.PublicAddrs) > 0
}

// reportStopped tells the other POPs that this one has served its last client, unless a successor serves.
// A copy that has given up its name sends nothing, because that would remove the original from the mesh.
func (n *Node) reportStopped(ctx context.Context) {
	if !n.upgrader.Retired() && !n.installation.IsAbandoned() {
		n.sendYieldedChanges(ctx)
		n.sendStopNotice(ctx, n.isLeaving.Load())
	}
}

// sendYieldedChanges sends the changes by SQL that the loader holds back while their program may still write.
func (n *Node) sendYieldedChanges(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, lastChangesTimeout)
	defer cancel()
	if r := n.db.Replication(); r != nil {
		go func() { // a lock or a disk that hangs must not delay the stop
			defer cancel()
			_, _ = r.TakeLocalChanges(ctx) // it logs its errors, and the next start sends the rest
		}()
		<-ctx.Done()
	}
}
