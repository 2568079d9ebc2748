package node

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
)

// Purge implements api.Cache.
func (n *Node) Purge(ctx context.Context, p api.Purge) (api.Purged, error) {
	return n.purges.Purge(ctx, p)
}

// dropCached is for the purges, which are built before the proxy.
func (n *Node) dropCached(app string, prefixes, tags []string) { n.server.Purge(app, prefixes, tags) }
