package pops

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// maxDrain is the longest time of a maintenance that ends by itself, in seconds.
const maxDrain = 365 * 24 * 60 * 60

// Maintenance returns the maintenance of a POP. It returns false if the POP is in service.
func (p *POPs) Maintenance(pop string) (mesh.Maintenance, bool) {
	snap := p.router.Snapshot()
	if len(snap.Maintenance) == 0 {
		return mesh.Maintenance{}, false // without waiting for the time
	}
	return snap.MaintenanceOf(pop, p.cfg.Now())
}

// MaintenanceText returns the reason that /ready and "edgeproxy status" give for a POP in maintenance.
func MaintenanceText(m mesh.Maintenance) string {
	if m.Until.IsZero() {
		return "in maintenance"
	}
	return "in maintenance until " + human.Time(m.Until)
}

// Warnings returns a warning for each POP in maintenance.
func (p *POPs) Warnings() (all []api.Warning) {
	for _, pop := range slices.Sorted(maps.Keys(p.router.Snapshot().Maintenance)) {
		if m, out := p.Maintenance(pop); out {
			all = append(all, api.Warning{Subject: pop, Text: "POP " + pop + " is " + MaintenanceText(m), Command: "edgeproxy pop enable " + shellescape.Quote(pop)})
		}
	}
	return all
}

// Drain takes a POP out of service.
func (p *POPs) Drain(ctx context.Context, name string, d api.Drain) error {
	if d.Seconds < 0 || d.Seconds > maxDrain {
		return &mesh.FieldError{Field: "for_secs", Message: fmt.Sprintf("%d is not between 0 and %d seconds (one year)", d.Seconds, int64(maxDrain))}
	}
	all := p.List()
	if !contains(all, name) {
		return notFoundError(name, all)
	}
	if !slices.ContainsFunc(all, func(p api.POPInfo) bool { return p.Node != name && p.State == string(steering.Ready) }) {
		cause := fmt.Errorf("%w: no other POP is ready, so new clients would have nowhere to go", api.ErrConflict)
		refusal := force.WithRemedy(cause, "; use --force to drain the POP anyway")
		if err := force.New(ctx, d.Force).Lift(refusal); err != nil {
			return err
		}
	}
	var until any
	if d.Seconds > 0 {
		until = p.cfg.Now().Unix() + d.Seconds
	}
	return p.cfg.Write(ctx, func(tx *sqlite.Tx) error {
		return tx.Put(sqlite.PopMaintenance, name, map[string]any{"until": until})
	})
}

// Enable puts a POP back into service. It also deletes the row of a POP that does not exist any more.
func (p *POPs) Enable(ctx context.Context, name string) error {
	all := p.List()
	return p.cfg.Write(ctx, func(tx *sqlite.Tx) error {
		found, err := tx.Delete(sqlite.PopMaintenance, name)
		if err == nil && !found && !contains(all, name) {
			return notFoundError(name, all)
		}
		return err
	})
}

func contains(all []api.POPInfo, name string) bool {
	return slices.ContainsFunc(all, func(p api.POPInfo) bool { return p.Node == name })
}

// EndMaintenance deletes this POP's row when its time is over.
func (p *POPs) EndMaintenance(ctx context.Context) {
	name := p.cfg.Self
	row, exists := p.router.Snapshot().Maintenance[name]
	if _, out := p.Maintenance(name); !exists || out {
		return
	}
	err := p.cfg.Write(ctx, func(tx *sqlite.Tx) error {
		values, found, err := tx.Get(sqlite.PopMaintenance, name)
		if err != nil || !found {
			return err
		}
		if now, err := mesh.ParsePopMaintenance(values); err != nil || now != row {
			return nil // it was changed in the meantime
		}
		_, err = tx.Delete(sqlite.PopMaintenance, name)
		return err
	})
	if err != nil && ctx.Err() == nil {
		p.log.Debug().Err(err).Msg("cannot delete the database row of a POP's expired maintenance period")
	}
}
