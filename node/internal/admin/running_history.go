package admin

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// Changes carries out api.Client.Changes.
func (r *Running) Changes(ctx context.Context, q api.ChangeQuery) ([]api.Change, error) {
	return ListChanges(ctx, r.Parts.DB.Store(), q, r.cfg.Now)
}

// Undo carries out api.Client.Undo.
func (r *Running) Undo(ctx context.Context, u api.Undo) (api.Undone, error) {
	if _, err := r.Parts.DB.RequireReplication(); err != nil {
		return api.Undone{}, err
	}
	defer r.Parts.Listeners.CatchUp(ctx)
	// The data layer may be replaced while the store writes.
	refresh := func(ctx context.Context) error { return r.Parts.DB.Loader().CatchUp(ctx) }
	return r.UndoChanges(ctx, u, refresh)
}

// meshTimeSlack covers rounding and the usual corrections of mesh time, by which a write can seem older than its request.
const meshTimeSlack = time.Second

// Apply implements api.POP. It returns when the change holds for new connections to this POP.
// The reply has no change ID if the history cannot be read, or if the author makes another change at the same time.
func (r *Running) Apply(ctx context.Context, file []byte, opts api.ApplyOptions) (api.Applied, error) {
	defer r.Parts.Listeners.CatchUp(ctx)
	if opts.DryRun {
		return r.Admin.Apply(ctx, file, opts)
	}
	since := r.cfg.Now().Add(-meshTimeSlack)
	earlier, historyErr := r.ownChangesSince(ctx, since)
	applied, err := r.Admin.Apply(ctx, file, opts)
	hasWritten := err == nil && !applied.Refused && len(applied.Differences) > 0
	if !hasWritten || historyErr != nil {
		return applied, err
	}
	all, historyErr := r.ownChangesSince(ctx, since)
	added := slices.DeleteFunc(all, func(id string) bool { return slices.Contains(earlier, id) })
	if historyErr == nil && len(added) == 1 {
		applied.Change = added[0]
	}
	return applied, nil
}

// ownChangesSince returns the IDs of the changes that the author in ctx has made at this POP since a mesh time.
func (r *Running) ownChangesSince(ctx context.Context, since time.Time) (ids []string, err error) {
	if err := r.Parts.DB.Store().UpdateHistory(ctx); err != nil {
		return nil, err
	}
	author, _ := history.AuthorOf(ctx)
	all, err := r.Parts.DB.Store().Changes(ctx, sqlite.ChangeQuery{Since: since.UnixMilli()})
	for _, c := range all {
		if c.Author == author && c.POP() == r.router.Snapshot().Self.Node {
			ids = append(ids, c.ID)
		}
	}
	return ids, err
}
