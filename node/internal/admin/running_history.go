package admin

import (
	"context"

	"github.com/edgeproxy/edgeproxy/api"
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

// Apply implements api.POP. It returns when the change holds for new connections to this POP.
func (r *Running) Apply(ctx context.Context, file []byte, opts api.ApplyOptions) (api.Applied, error) {
	defer r.Parts.Listeners.CatchUp(ctx)
	if opts.DryRun {
		return r.Admin.Apply(ctx, file, opts)
	}
	changeID := r.Parts.DB.Store().WatchHistory(ctx)
	applied, err := r.Admin.Apply(ctx, file, opts)
	if hasWritten := err == nil && !applied.Refused && len(applied.Differences) > 0; hasWritten {
		applied.Change = changeID()
	}
	return applied, err
}

// UpdateBackend implements api.POP. It adds the ID of the change.
func (r *Running) UpdateBackend(ctx context.Context, id string, set api.Patch) (api.Backend, error) {
	changeID := r.Parts.DB.Store().WatchHistory(ctx)
	b, err := r.Admin.UpdateBackend(ctx, id, set)
	if err == nil {
		b.Change = changeID()
	}
	return b, err
}
