package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/effects"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/meshfile"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
)

// Export implements api.POP.
func (a *Admin) Export(ctx context.Context) ([]byte, error) {
	image, err := a.db.Store().Read(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrUnavailable, err)
	}
	return meshfile.Export(image)
}

// ExportShort implements api.POP.
func (a *Admin) ExportShort(ctx context.Context) ([]byte, error) {
	image, err := a.db.Store().Read(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", api.ErrUnavailable, err)
	}
	return meshfile.ExportShort(image, a.regions())
}

func (a *Admin) regions() meshfile.Regions {
	if a.cfg.Regions == nil {
		return nil
	}
	return a.cfg.Regions()
}

// Apply implements api.POP.
func (a *Admin) Apply(ctx context.Context, text []byte, opts api.ApplyOptions) (applied api.Applied, err error) {
	err = a.judged(ctx, opts.Force, func(j *judge) error {
		applied, err = a.apply(ctx, text, opts, j)
		return err
	})
	return applied, err
}

func (a *Admin) apply(ctx context.Context, text []byte, opts api.ApplyOptions, j *judge) (applied api.Applied, err error) {
	file := meshfile.Parse(text) // outside the transaction, which blocks other writers
	author, _ := history.AuthorOf(ctx)
	a.addingFiles.Lock()
	defer a.addingFiles.Unlock()
	err = a.db.Write(ctx, func(tx *sqlite.Tx) error {
		cfg := meshfile.Config{Prune: opts.Prune, Force: j.forced, Snapshot: a.router.Snapshot(), Regions: a.regions(),
			Older: a.cfg.Older, Reserved: a.reserved(), LoopGuard: a.cfg.LoopGuard, Files: a.cfg.Files, NoMarks: a.cfg.NoMarks, Marks: a.marks()}
		plan, err := file.Plan(tx, cfg)
		if err != nil {
			return err
		}
		if applied, err = a.preview(plan, cfg.Snapshot, opts, j); err != nil {
			return err
		}
		applied.Warnings = append(applied.Warnings, plan.Warnings...)
		if applied.Refused = opts.FailOnWarning && len(applied.Warnings) > 0; applied.Refused || opts.DryRun {
			report := effects.Report{Warnings: applied.Warnings, Notes: applied.Notes}.AsPreview()
			applied.Warnings, applied.Notes = report.Warnings, report.Notes
			return nil
		}
		return plan.Write(tx, author.Name, time.Now())
	})
	if err != nil {
		return api.Applied{}, err
	}
	return applied, nil
}

// preview returns what a plan changes, and what that does to clients. It takes out of the plan what would end a release too early.
func (a *Admin) preview(plan *meshfile.Plan, before *mesh.Snapshot, opts api.ApplyOptions, j *judge) (applied api.Applied, err error) {
	change, pop := effects.Change{Before: before}, a.pop(before)
	if change.After, err = plan.Snapshot(before); err != nil {
		return applied, err
	}
	applied.Notes = keepReleases(plan, change, pop)
	if !opts.Force {
		applied.Notes = append(applied.Notes, keepDeployed(plan, change)...)
	}
	if len(applied.Notes) > 0 {
		if change.After, err = plan.Snapshot(before); err != nil {
			return applied, err
		}
	}
	if err := j.refuse(before, change.After); err != nil {
		return applied, err
	}
	if err := j.checkSnapshots(before, change.After); err != nil {
		return applied, err
	}
	report := effects.Compare(change, pop)
	applied.Differences, applied.Unlisted = plan.Differences(), plan.Unlisted
	applied.Warnings, applied.Notes = report.Warnings, slices.Concat(applied.Notes, plan.Notes, report.Notes)
	for _, d := range applied.Differences[:min(len(applied.Differences), maxAdvised)] { // services come first
		if d.Section == sqlite.Services.Name {
			for _, advice := range warnings.WebsiteAdvice(change.After, d.Name) {
				// The next apply would undo the command alone. expose, which has no file, removes these words.
				forFile := advice + `; also add "hard: NUMBER" to the file`
				applied.Notes = slices.DeleteFunc(applied.Notes, func(note string) bool { return note == advice || note == forFile })
				applied.Notes = append(applied.Notes, forFile)
			}
		}
	}
	return applied, nil
}

// maxAdvised is the number of changed services that get advice. Each takes a pass over all backends.
const maxAdvised = 20

// keepReleases keeps the send_to of each service that the file would reset to an app without a usable backend. If the
// file leaves the apps of send_to none either, their backends are not pruned. It returns a sentence for each service.
func keepReleases(plan *meshfile.Plan, change effects.Change, pop effects.POP) (notes []string) {
	resets := plan.Resets(sendTo)
	if resets == nil {
		return nil
	}
	before, after := effects.Backends(change.Before, change, pop), effects.Backends(change.After, change, pop)
	unpruned := map[string]bool{}
	for _, app := range resets {
		shares := change.Before.Service(app).SendTo
		released := slices.DeleteFunc(mesh.Service{SendTo: shares}.ServingApps(), func(other string) bool { return other == app })
		had, _ := before(released...)
		left, usable := after(released...)
		if _, own := after(app); own > 0 || had+left == 0 {
			continue
		}
		plan.Keep(app, sendTo)
		kept := fmt.Sprintf("send_to: %s (--to)", shares)
		if usable == 0 && left < had {
			kept += " and the backends of " + strings.Join(released, ", ")
			for _, other := range released {
				unpruned[other] = true
			}
		}
		notes = append(notes, fmt.Sprintf("service %s keeps %s, because app %[1]s has no usable backend; "+
			`to reset it all the same, write "send_to: null"`, app, kept))
	}
	plan.KeepBackends(unpruned)
	return notes
}

const sendTo = "send_to"
