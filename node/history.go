package node

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
)

// Changes implements api.History.
func (n *Node) Changes(ctx context.Context, q api.ChangeQuery) ([]api.Change, error) {
	return admin.ListChanges(ctx, n.db.Store(), q, n.meshTime)
}

// Undo implements api.History.
func (n *Node) Undo(ctx context.Context, u api.Undo) (api.Undone, error) {
	if _, err := n.requireReplication(); err != nil {
		return api.Undone{}, err
	}
	defer n.listeners.CatchUp(ctx)
	// The data layer may be replaced while the store writes.
	catchUp := func(ctx context.Context) error { return n.db.Loader().CatchUp(ctx) }
	return admin.UndoChanges(ctx, n.db.Store(), n.router.Snapshot(), catchUp, admin.WatchUndo(ctx, &n.popAdmin), u)
}

// recentChanges returns the changes within a duration before now, the latest first.
func (n *Node) recentChanges(ctx context.Context, within time.Duration) ([]history.Change, error) {
	return n.db.Store().Changes(ctx, sqlite.ChangeQuery{Since: n.meshTime().Add(-within).UnixMilli()})
}

// LossesSince implements api.History.
func (n *Node) LossesSince(ctx context.Context, begin time.Time) []string {
	return n.losses.WarningsSince(ctx, begin)
}
