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
	"github.com/edgeproxy/edgeproxy/gossip/protocol"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// This file chooses which backends of an app serve, for "edgeproxy deploy". A release has no rows of its own: a switch
// writes the column draining, and the history remembers what it has replaced.

// revocableFor is the time in which a later run of the command can take a switch back.
const revocableFor = time.Hour

// firstPage is the number of changes that lastSwitch reads before it reads all of that time.
const firstPage = 10

// appRows has one backend for each row of an app, sorted by ID. It lacks those that are marked as deleted.
type appRows []*mesh.Backend

func rowsOfApp(snap *mesh.Snapshot, app string) appRows {
	all := slices.Collect(snap.Backends.OfApp(app))
	for i := range snap.Left {
		if b := &snap.Left[i]; b.App == app {
			all = append(all, b)
		}
	}
	rows := slices.SortedFunc(mesh.CollapsedBackends(slices.Values(all)), func(a, b *mesh.Backend) int { return strings.Compare(a.ID, b.ID) })
	return slices.DeleteFunc(rows, func(b *mesh.Backend) bool { return b.Deleted })
}

// get returns the row with an ID, or nil.
func (rows appRows) get(id string) *mesh.Backend {
	i, found := slices.BinarySearchFunc(rows, id, func(b *mesh.Backend, id string) int { return strings.Compare(b.ID, id) })
	if !found {
		return nil
	}
	return rows[i]
}

func notInApp(id, app string) error {
	return api.NotFound("backend", mesh.Shorten(id, mesh.MaxName)+" of the app "+app)
}

func serves(b *mesh.Backend) bool { return b.IsEnabled() && !b.Draining }

// Release carries out api.Client.AppRelease.
func (r *Running) Release(ctx context.Context, app string) (api.Release, error) {
	snap := r.router.Snapshot()
	rows := rowsOfApp(snap, app)
	if len(rows) == 0 && snap.Service(app).Mode == "" {
		return api.Release{}, api.NotFound("app", mesh.Shorten(app, mesh.MaxName)+": it has no service and no backend")
	}
	release := api.Release{POP: snap.Self.Node, Serving: []api.ReleaseBackend{}, Idle: []api.ReleaseBackend{},
		Refusal: switchRefusal(snap, app), OlderPOPs: r.popsWithoutDeploys()}
	for _, b := range rows {
		view := api.ReleaseBackend{ID: b.ID, Addr: b.HostPort(), Port: b.Addr.Port(), POP: b.At,
			Disabled: !b.Healthy, Registered: b.Registration != nil, Expired: b.Expired}
		if serves(b) {
			release.Serving = append(release.Serving, view)
		} else {
			release.Idle = append(release.Idle, view)
		}
	}
	var err error
	release.Switch, err = r.lastSwitch(ctx, rows)
	return release, err
}

func (r *Running) popsWithoutDeploys() []string { return r.Parts.DB.POPs().Below(protocol.Deploys) }

// checkRoleIsKnown returns an error if a POP would take a token with this role for invalid.
func (r *Running) checkRoleIsKnown(role string) error {
	if role != api.RoleDeploy {
		return nil
	}
	if older := r.popsWithoutDeploys(); len(older) > 0 {
		return fmt.Errorf("%w: the role deploy is not supported by POP %s: upgrade that POP first", api.ErrConflict, human.List(older, 5))
	}
	return nil
}

// switchRefusal returns why no deploy can choose the backends of an app, or "".
func switchRefusal(snap *mesh.Snapshot, app string) string {
	if snap.Service(app).Checks == mesh.ChecksPrimary {
		return fmt.Sprintf("the service %s has --checks primary, so its health check chooses the backend that serves", app)
	}
	return ""
}

// lastSwitch returns the latest change that has drained or enabled one of the rows, if that is a switch.
func (r *Running) lastSwitch(ctx context.Context, rows appRows) (*api.LastSwitch, error) {
	now := r.cfg.Now()
	isOfOtherApp := func(id string) bool { return rows.get(id) == nil }
	for _, limit := range []int{firstPage, 0} { // during a deploy, which asks often, the switch is among the latest
		changes, err := r.db.Store().Changes(ctx, sqlite.ChangeQuery{Since: now.Add(-revocableFor).UnixMilli(), Limit: limit, Wait: recordWait})
		if err != nil {
			return nil, apiError(err)
		}
		for _, c := range changes {
			drained, enabled := drainsOf(c)
			switch {
			case len(slices.DeleteFunc(slices.Concat(drained, enabled), isOfOtherApp)) == 0:
			case stepOf(c) != stepSwitch:
				return nil, nil
			default:
				return &api.LastSwitch{Change: c.ID, Age: max(now.UnixMilli()-c.At, 0), Replaced: append([]string{}, drained...)}, nil
			}
		}
		if len(changes) < limit {
			break
		}
	}
	return nil, nil
}

// Switch carries out api.Client.SwitchRelease.
func (r *Running) Switch(ctx context.Context, app string, s api.Switch) (api.Release, error) {
	if len(s.To) == 0 {
		return api.Release{}, &mesh.FieldError{Field: "to", Message: "is empty: name at least one backend"}
	}
	if why := switchRefusal(r.router.Snapshot(), app); why != "" {
		return api.Release{}, fmt.Errorf("%w: %s", api.ErrConflict, why)
	}
	var takenBack string
	if s.Back {
		last, err := r.lastSwitch(ctx, rowsOfApp(r.router.Snapshot(), app))
		if err != nil {
			return api.Release{}, err
		}
		if last != nil {
			takenBack = last.Change
		}
	}
	err := r.db.Write(asDeploy(ctx, takenBack), func(tx *sqlite.Tx) error {
		return writeSwitch(tx, rowsOfApp(r.router.Snapshot(), app), app, s)
	})
	if err != nil {
		return api.Release{}, err
	}
	return r.Release(ctx, app)
}

// asDeploy returns a context whose writes the history shows as steps of a deploy. undoes is the ID of a switch, or "".
func asDeploy(ctx context.Context, undoes string) context.Context {
	author, _ := history.AuthorOf(ctx)
	author.Via, author.Undoes = history.ViaDeploy, undoes
	return history.WithAuthor(ctx, author)
}

// writeSwitch lets the backends s.To serve, if s.From do so now.
//
// It first drains the chosen backends too, so that each gets a new timestamp for "not drained", later than that of any
// drain in this switch. Otherwise two sides of a partition could each drain what the other has chosen, and leave none.
func writeSwitch(tx *sqlite.Tx, rows appRows, app string, s api.Switch) error {
	for _, id := range s.To {
		_, exists, err := tx.Get(sqlite.Backends, id) // its agent may just have removed it
		switch b := rows.get(id); {
		case err != nil:
			return err
		case b == nil || !exists:
			return notInApp(id, app)
		case !b.Healthy:
			return fmt.Errorf("%w: an operator has disabled the backend %s", api.ErrConflict, id)
		case b.Expired:
			return fmt.Errorf("%w: the agent of the backend %s sends no heartbeats", api.ErrConflict, id)
		}
	}
	for _, b := range rows {
		drained, err := isDrained(tx, b.ID)
		if err != nil {
			return err
		}
		isServing := b.Healthy && !drained
		if isServing != slices.Contains(s.From, b.ID) {
			return fmt.Errorf("%w: the backend %s was changed in the meantime", api.ErrConflict, b.ID)
		}
		if isServing {
			if err := tx.Put(sqlite.BackendOptions, b.ID, map[string]any{"draining": int64(1)}); err != nil {
				return err
			}
		}
	}
	for _, id := range s.To {
		if err := tx.Put(sqlite.BackendOptions, id, map[string]any{"draining": int64(0)}); err != nil {
			return err
		}
	}
	return nil
}

// isDrained reads the transaction, because the snapshot may lack the last write.
func isDrained(tx *sqlite.Tx, id string) (bool, error) {
	options, found, err := tx.Get(sqlite.BackendOptions, id)
	var b mesh.Backend
	if found {
		_ = b.ApplyOptions(options) // the valid columns apply
	}
	return b.Draining, err
}

// ReleaseBackend carries out api.Client.ReleaseBackend.
func (r *Running) ReleaseBackend(ctx context.Context, app, id string, check bool) (api.Connections, error) {
	b := rowsOfApp(r.router.Snapshot(), app).get(id)
	if b == nil {
		return api.Connections{}, notInApp(id, app)
	}
	if check && b.Sleeps() {
		if err := r.Parts.Sleepers.Wake(ctx, id); err != nil {
			return api.Connections{}, err
		}
	}
	list, err := r.Parts.Connections.List(ctx, api.ConnectionQuery{Backend: id, AllPOPs: true, ByPOP: true, Check: check, AsReleased: check})
	older := r.popsWithoutDeploys()
	for i, at := range list.POPs {
		if check && at.State == api.StateDraining && slices.Contains(older, at.POP) {
			list.POPs[i].State = mesh.BackendUp // that POP cannot ignore a drain, so only its check counts
		}
	}
	return list, err
}
