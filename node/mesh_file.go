package node

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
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

// meshTimeSlack covers rounding and the usual corrections of mesh time, by which a write can seem older than its request.
const meshTimeSlack = time.Second

// Apply implements api.MeshFile. It returns when the change holds for new connections to this POP.
// The reply has no change ID if the history cannot be read, or if the author makes another change at the same time.
func (n *Node) Apply(ctx context.Context, file []byte, opts api.ApplyOptions) (api.Applied, error) {
	defer n.listeners.CatchUp(ctx)
	if opts.DryRun {
		return n.popAdmin.Apply(ctx, file, opts)
	}
	since := n.meshTime().Add(-meshTimeSlack)
	earlier, historyErr := n.ownChangesSince(ctx, since)
	applied, err := n.popAdmin.Apply(ctx, file, opts)
	hasWritten := err == nil && !applied.Refused && len(applied.Differences) > 0
	if !hasWritten || historyErr != nil {
		return applied, err
	}
	all, historyErr := n.ownChangesSince(ctx, since)
	added := slices.DeleteFunc(all, func(id string) bool { return slices.Contains(earlier, id) })
	if historyErr == nil && len(added) == 1 {
		applied.Change = added[0]
	}
	return applied, nil
}

// ownChangesSince returns the IDs of the changes that the author in ctx has made at this POP since a mesh time.
func (n *Node) ownChangesSince(ctx context.Context, since time.Time) (ids []string, err error) {
	if err := n.db.Store().UpdateHistory(ctx); err != nil {
		return nil, err
	}
	author, _ := history.AuthorOf(ctx)
	all, err := n.db.Store().Changes(ctx, sqlite.ChangeQuery{Since: since.UnixMilli()})
	for _, c := range all {
		if c.Author == author && c.POP() == n.router.Snapshot().Self.Node {
			ids = append(ids, c.ID)
		}
	}
	return ids, err
}
