package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/history"
	"github.com/edgeproxy/edgeproxy/node/internal/meshfile"
	"github.com/edgeproxy/edgeproxy/node/internal/warnings"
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
	cfg := meshfile.Config{Prune: opts.Prune, Force: opts.Force, Snapshot: a.router.Snapshot(),
		Lacking: a.cfg.Lacking, Reserved: a.reserved(), LoopGuard: a.cfg.LoopGuard}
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
	applied := api.Applied{Differences: plan.Differences(), Unlisted: plan.Unlisted, Warnings: plan.Removals()}
	if !opts.DryRun {
		applied.Warnings = slices.Concat(applied.Warnings, a.serviceWarnings(applied.Differences), warnings.RouteAdvice(cfg.Snapshot, a.router.Snapshot()))
	}
	return applied, nil
}

// maxAdvised is the number of changed services that an apply warns about. Each takes a pass over all backends.
const maxAdvised = 20

// serviceWarnings returns what "service set" would say about the services among the differences, which come first.
func (a *Admin) serviceWarnings(all []api.Difference) (list []string) {
	for _, d := range all[:min(len(all), maxAdvised)] {
		if d.Section == sqlite.Services.Name {
			_, reach := a.Reach(d.Name)
			list = slices.Concat(list, reach, warnings.PolicyAdvice(a.router.Snapshot(), d.Name), warnings.WebsiteAdvice(a.router.Snapshot(), d.Name))
		}
	}
	return list
}
