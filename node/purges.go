package node

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
)

// Purge implements api.Cache.
func (n *Node) Purge(ctx context.Context, p api.Purge) (api.Purged, error) {
	return n.purges.Purge(ctx, p)
}

// purgedPOP implements purges.POP.
type purgedPOP struct{ n *Node }

func (p purgedPOP) Drop(app string, prefixes, tags []string) { p.n.server.Purge(app, prefixes, tags) }

func (p purgedPOP) PurgedAt(ctx context.Context, ids []string) []string {
	return p.n.connections.PurgedAt(ctx, ids)
}
