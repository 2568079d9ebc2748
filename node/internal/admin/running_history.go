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
func (r *Running) Apply(ctx context.Context, file []byte, opts api.ApplyOptions) (api.Applied, error) {
	defer r.Parts.Listeners.CatchUp(ctx)
	if opts.DryRun {
		return r.Admin.Apply(ctx, file, opts)
	}
	changeID := r.watchHistory(ctx)
	applied, err := r.Admin.Apply(ctx, file, opts)
	if hasWritten := err == nil && !applied.Refused && len(applied.Differences) > 0; hasWritten {
		applied.Change = changeID()
	}
	return applied, err
}

// UpdateBackend implements api.POP. It adds the ID of the change.
func (r *Running) UpdateBackend(ctx context.Context, id string, set api.Patch) (api.Backend, error) {
	changeID := r.watchHistory(ctx)
	b, err := r.Admin.UpdateBackend(ctx, id, set)
	if err == nil {
		b.Change = changeID()
	}
	return b, err
}

// watchHistory is called before a change. The function that it returns is called after it, and returns the change's ID.
// That is "" if nothing has changed, if the history cannot be read, or if the author makes another change at the same time.
func (r *Running) watchHistory(ctx context.Context) (changeID func() string) {
	since := r.cfg.Now().Add(-meshTimeSlack)
	earlier, earlierErr := r.ownChangesSince(ctx, since)
	return func() string {
		if earlierErr != nil {
			return ""
		}
		all, err := r.ownChangesSince(ctx, since)
		added := slices.DeleteFunc(all, func(id string) bool { return slices.Contains(earlier, id) })
		if err != nil || len(added) != 1 {
			return ""
		}
		return added[0]
	}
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
