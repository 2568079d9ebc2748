package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/guards"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// This file makes a change that relies on a guard wait for the other POPs, because one of them may have dropped that guard.
//
//	err := a.judged(ctx, isForced, func(j *judge) error {
//		return a.db.Write(ctx, func(tx *sqlite.Tx) error { … return j.checkAll(tx) })
//	})
//
// Package guards decides which changes rely on one. Changes of backends never do, and are not judged.

// Peers are the other POPs of the mesh.
type Peers interface {
	// HasPeers reports whether there are any.
	HasPeers() bool
	// CatchUp waits until the snapshot has their changes. It returns the POPs that have not answered in time.
	CatchUp(ctx context.Context) (silent []string, err error)
}

// errMustCatchUp rolls back a change that relies on a guard.
var errMustCatchUp = fmt.Errorf("%w: the change must wait for the other POPs", api.ErrConflict)

// judge checks the writes of one operation before they are committed.
type judge struct {
	refuser
	isAlone bool // the POP has no peers, so no change waits

	first guards.Verdict // on the first run, if that has relied on a guard
}

// judged runs an operation, which must call a check of the judge and write nothing if that fails. If the change relies on
// a guard, judged catches up with all POPs and runs the operation again. So no transaction waits for the network.
func (a *Admin) judged(ctx context.Context, isForced bool, operation func(*judge) error) error {
	j := &judge{refuser: a.newRefuser(ctx, isForced), isAlone: a.cfg.Peers == nil || !a.cfg.Peers.HasPeers()}
	if err := operation(j); !errors.Is(err, errMustCatchUp) {
		return err
	}
	silent, err := a.cfg.Peers.CatchUp(ctx)
	if err != nil {
		return fmt.Errorf("%w: %w", api.ErrUnavailable, err)
	}
	if err := j.forced.Lift(j.silenceError(silent)); err != nil {
		return err
	}
	return operation(j)
}

// silenceError returns the refusal for POPs that have not answered, or nil if there are none.
func (j *judge) silenceError(silent []string) error {
	if len(silent) == 0 {
		return nil
	}
	cause := fmt.Errorf("%w: POP %s does not answer, and may have dropped the guard that this change relies on: %s",
		api.ErrConflict, human.List(silent, 5), j.reliance())
	return force.WithRemedy(cause, fmt.Sprintf(`; wait until the POP is back, remove it with "edgeproxy pop forget %s" if it is gone for good, or use --force`,
		shellescape.Quote(silent[0])))
}

func (j *judge) reliance() string {
	return fmt.Sprintf("strangers are kept from app %q only by %s", j.first.App, human.List(j.first.Guards, 5))
}

// check judges a change for the clients of some sites.
func (j *judge) check(before, after *mesh.Snapshot, sites []string) error {
	v, hasCaughtUp := guards.Judge(before, after, sites, j.pop), j.first.Guards != nil
	switch {
	case !hasCaughtUp && v.Guards != nil:
		j.first = v
		return errMustCatchUp
	case hasCaughtUp && v.IsLaunch:
		cause := fmt.Errorf("%w: another change has just dropped a guard, so this one would open app %q to everyone; it has relied on %s",
			api.ErrConflict, v.App, human.List(j.first.Guards, 5))
		return j.forced.Lift(force.WithRemedy(cause, `; see "edgeproxy history", and if the app is meant to be public, repeat the command or use --force`))
	}
	return nil
}

// checkSnapshots judges any change.
func (j *judge) checkSnapshots(before, after *mesh.Snapshot) error {
	if j.isAlone {
		return nil
	}
	return j.check(before, after, guards.ChangedSites(before, after))
}

// checkAll judges any change of a transaction.
func (j *judge) checkAll(tx *sqlite.Tx) error {
	if j.isAlone {
		return nil
	}
	before := j.current()
	after, err := tables.ReadAccess(tx, before)
	if err != nil {
		return err
	}
	return j.checkSnapshots(before, after)
}

// checkRule judges a change of the client rule with this id.
func (j *judge) checkRule(tx *sqlite.Tx, id string) error {
	if !meshwide.IsBroadID(id, j.current().ClientRules) {
		return nil
	}
	return j.checkAll(tx)
}

// checkService judges a change of one service. It reads only the services that share a way with that one.
func (j *judge) checkService(tx *sqlite.Tx, app string) error {
	if j.isAlone {
		return nil
	}
	before := j.current()
	reader := tables.ServiceReader{Tx: tx, Current: before}
	after, err := reader.Read(app)
	if err != nil {
		return err
	}
	service, changed := after.Service(app), []string{app}
	if service.ReplayFrom != "" {
		changed = append(changed, service.ReplayFrom)
	}
	sites := guards.SitesOf(before, changed...)
	apps := guards.AppsBehind(before, slices.Concat(sites, guards.AppsBehind(after, app))...)
	if !guards.Any(before, apps, j.pop) {
		return nil
	}
	if after, err = reader.Read(apps...); err != nil {
		return err
	}
	return j.check(before, after, sites)
}

// SetRule is rules.Set, unless guards.Refusal refuses the change, or it relies on a guard and a POP is silent.
func (a *Admin) SetRule(ctx context.Context, rules *meshwide.ClientRules, set api.ClientRule) (v api.ClientRule, err error) {
	err = a.judged(ctx, set.Force, func(j *judge) error {
		v, err = rules.Set(ctx, set, func(tx *sqlite.Tx, id string) error {
			if err := j.refuseRule(tx, id); err != nil {
				return err
			}
			return j.checkRule(tx, id)
		})
		return err
	})
	return v, err
}

// DeleteRule is rules.Delete, unless the change relies on a guard and a POP is silent.
func (a *Admin) DeleteRule(ctx context.Context, rules *meshwide.ClientRules, id string, isForced bool) error {
	return a.judged(ctx, isForced, func(j *judge) error { return rules.Delete(ctx, id, j.checkRule) })
}
