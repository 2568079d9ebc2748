package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/history"
	"github.com/edgeproxy/edgeproxy/node/internal/meshfile"
)

// Export implements api.MeshFile.
func (a *Admin) Export(ctx context.Context) ([]byte, error) {
	image, err := a.db.Store().Read(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrUnavailable, err)
	}
	return meshfile.Export(image)
}

// Apply implements api.MeshFile.
func (a *Admin) Apply(ctx context.Context, text []byte, opts api.ApplyOptions) (api.Applied, error) {
	file := meshfile.Parse(text) // outside the transaction, which blocks other writers
	cfg := meshfile.Config{Prune: opts.Prune, Force: opts.Force, Self: a.router.Snapshot().Self.Node,
		Lacking: a.cfg.Lacking, Reserved: a.reserved(), Refusal: a.cfg.LoopGuard.OperatorRefusal}
	author, _ := history.AuthorOf(ctx)
	var plan *meshfile.Plan
	err := a.db.Write(ctx, func(tx *sqlite.Tx) (err error) {
		if plan, err = file.Plan(tx, cfg); err != nil || opts.DryRun {
			return err
		}
		return plan.Write(tx, author.Name, time.Now())
	})
	if err != nil {
		return api.Applied{}, err
	}
	return api.Applied{Differences: plan.Differences(), Unlisted: plan.Unlisted}, nil
}
