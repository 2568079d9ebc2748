package node

import (
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/history"
)

// popRegions returns the region of each POP that this one has seen, by name.
func (n *Node) popRegions() map[string]string {
	regions := map[string]string{n.self.Node: string(n.self.Region)}
	pops := n.db.POPs()
	for _, p := range slices.Concat(pops.Peers, pops.Absent) {
		regions[p.Name] = string(p.Region)
	}
	return regions
}

// Apply implements api.MeshFile. It returns when the change holds for new connections to this POP.
func (n *Node) Apply(ctx context.Context, file []byte, opts api.ApplyOptions) (api.Applied, error) {
	defer n.listeners.CatchUp(ctx)
	since := n.meshTime().UnixMilli()
	applied, err := n.popAdmin.Apply(ctx, file, opts)
	if err == nil && !opts.DryRun && !applied.Refused && len(applied.Differences) > 0 && n.db.Store().UpdateHistory(ctx) == nil {
		applied.Change = n.onlyChangeSince(ctx, since)
	}
	return applied, err
}

// onlyChangeSince returns the ID of the change that the author in ctx has made at this POP since a time in
// milliseconds. It returns "" if there are several, or if the history cannot be read.
func (n *Node) onlyChangeSince(ctx context.Context, since int64) (id string) {
	author, _ := history.AuthorOf(ctx)
	all, _ := n.db.Store().Changes(ctx, sqlite.ChangeQuery{Since: since})
	for _, c := range all {
		if c.Author != author || c.POP() != n.router.Snapshot().Self.Node {
			continue
		}
		if id != "" {
			return ""
		}
		id = c.ID
	}
	return id
}
