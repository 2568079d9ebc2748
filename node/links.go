package node

import (
	"cmp"
	"context"
)

// drainLinks waits until ctx has ended, and then until the connections for other POPs have
// ended. These get as much time as those of clients.
func (n *Node) drainLinks(ctx context.Context) {
	<-ctx.Done()
	n.server.Home().Close()
	cfg := n.latest.Load()
	limit := cfg.Drain
	if n.upgrader.Retired() {
		n.links.Retire()
		limit = cmp.Or(cfg.UpgradeDrain, noDrainLimit)
	}
	n.links.Wait(limit, n.aborted)
}
