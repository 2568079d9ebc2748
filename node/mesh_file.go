package node

import (
	"context"
	"slices"
	"time"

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

const (
	// meshTimeSlack covers rounding and the usual corrections of mesh time, by which a write can seem older than its request.
	meshTimeSlack = time.Second
	// earlierWritesWait limits the wait until the writes before a request are in the history.
	earlierWritesWait = 100 * time.Millisecond
)

// Apply implements api.MeshFile. It returns when the change holds for new connections to this POP.
func (n *Node) Apply(ctx context.Context, file []byte, opts api.ApplyOptions) (api.Applied, error) {
	defer n.listeners.CatchUp(ctx)
	if opts.DryRun {
		return n.popAdmin.Apply(ctx, file, opts)
	}
	since := n.meshTime().Add(-meshTimeSlack).UnixMilli()
	earlier, historyErr := n.ownChanges(ctx, sqlite.ChangeQuery{Since: since, Wait: earlierWritesWait})
	applied, err := n.popAdmin.Apply(ctx, file, opts)
	hasWritten := err == nil && !applied.Refused && len(applied.Differences) > 0
	if hasWritten && historyErr == nil {
		applied.Change = n.onlyNewChange(ctx, since, earlier)
	}
	return applied, err
}

// onlyNewChange returns the ID of the author's change since a time in milliseconds that is not among earlier.
// It returns "" if there are several, or if the history cannot be read.
func (n *Node) onlyNewChange(ctx context.Context, since int64, earlier []string) string {
	if n.db.Store().UpdateHistory(ctx) != nil {
		return ""
	}
	ids, err := n.ownChanges(ctx, sqlite.ChangeQuery{Since: since})
	ids = slices.DeleteFunc(ids, func(id string) bool { return slices.Contains(earlier, id) })
	if err != nil || len(ids) != 1 {
		return ""
	}
	return ids[0]
}

// ownChanges returns the IDs of the selected changes that the author in ctx has made at this POP.
func (n *Node) ownChanges(ctx context.Context, q sqlite.ChangeQuery) (ids []string, err error) {
	author, _ := history.AuthorOf(ctx)
	all, err := n.db.Store().Changes(ctx, q)
	for _, c := range all {
		if c.Author == author && c.POP() == n.router.Snapshot().Self.Node {
			ids = append(ids, c.ID)
		}
	}
	return ids, err
}
