package services

import (
	"context"
	"fmt"
	"slices"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// DeleteApp deletes the service and the backends of an app in one transaction, so that no POP has the backends
// without their guards. defaultApp is the POP's setting app.
func (s Services) DeleteApp(ctx context.Context, app, defaultApp string) (deleted api.DeletedApp, err error) {
	if app == "" { // it would match all backends without an app
		return deleted, &mesh.FieldError{Field: "app", Message: "the value is empty; give a name"}
	}
	err = s.Write(ctx, app, func(tx *sqlite.Tx) error {
		before, err := s.snapshotOf(tx)
		if err != nil {
			return err
		}
		if err := checkUnused(before, app); err != nil {
			return err
		}
		if deleted.Backends, err = deleteBackends(tx, app); err != nil {
			return err
		}
		hadService, err := deleteRows(tx, app)
		if err != nil {
			return err
		}
		if !hadService && len(deleted.Backends) == 0 {
			return api.NotFound("app", app)
		}
		deleted.Unserved, err = s.keepTargetsClosed(tx, before, app, defaultApp)
		return err
	})
	if err != nil {
		return api.DeletedApp{}, err
	}
	return deleted, nil
}

// snapshotOf returns the rows as a transaction sees them. The router's snapshot may lack the latest writes.
func (s Services) snapshotOf(tx *sqlite.Tx) (*mesh.Snapshot, error) {
	draft, err := tables.NewDraft(tx)
	if err != nil {
		return nil, err
	}
	return draft.Snapshot(s.Router.Snapshot()), nil
}

// checkUnused returns an error if another service needs an app, or an agent would register its backend again.
// An expired backend counts too, because its agent may only be cut off.
func checkUnused(snap *mesh.Snapshot, app string) error {
	for _, sender := range dispatch.Senders(snap, app) {
		// A router is a sender too, but its service does not name its targets, so it needs none of them.
		if s := snap.Service(sender); slices.Contains(s.ServingApps(), app) || slices.Contains(s.Routes.Targets(), app) {
			return fmt.Errorf("%w: the service %s uses app %s; first remove that route, --to or --fallback\nto see it: edgeproxy service show %s",
				api.ErrConflict, sender, app, shellescape.Quote(sender))
		}
	}
	var registered []string
	for b := range snap.OfApp(app) {
		if b.Registration != nil {
			registered = append(registered, b.ID)
		}
	}
	if len(registered) > 0 {
		return fmt.Errorf("%w: agents register backends of app %s (%s), which would return without the service's restrictions\n"+
			"first stop those agents or containers; if a backend stays, use \"edgeproxy backend remove\"\n"+
			"to close the app at once: edgeproxy service set %s --private",
			api.ErrConflict, app, human.List(registered, 5), shellescape.Quote(app))
	}
	return nil
}

// deleteBackends deletes the backends of an app, and returns their ids. It reads the table, because a snapshot lacks
// the rows that this POP cannot use, and another POP may serve those.
func deleteBackends(tx *sqlite.Tx, app string) (ids []string, err error) {
	rows, err := tx.Rows(sqlite.Backends)
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		b, _ := mesh.ParseBackend(row) // the fields that are valid
		if b.App != app {
			continue
		}
		id := fmt.Sprint(row[0])
		if _, found, err := tx.Get(sqlite.Backends, id); err == nil && !found {
			return nil, fmt.Errorf("%w: the id of a backend of app %s is not text; first delete that row by SQL", api.ErrConflict, app)
		}
		if err := tables.DeleteBackend(tx, id); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids, nil
}

// keepTargetsClosed gives the option routed to each app that only the deleted service kept from the default listener.
// It returns the apps that no client reaches any more.
func (s Services) keepTargetsClosed(tx *sqlite.Tx, before *mesh.Snapshot, deleted, defaultApp string) (unserved []string, err error) {
	after, err := s.snapshotOf(tx)
	if err != nil {
		return nil, err
	}
	after.OffDefault = nil // the setting app ignores the marks
	service := before.Service(deleted)
	targets := slices.Concat(service.ServingApps(), service.Routes.Targets())
	slices.Sort(targets)
	for _, app := range slices.Compact(targets) {
		if wasOpen := dispatch.AtDefault(before, defaultApp, app); wasOpen || app == deleted {
			continue
		}
		wouldOpen := dispatch.AtDefault(after, defaultApp, app) || dispatch.AtDefault(after, "", app) // another POP may lack the setting
		if wouldOpen {
			if err := markRouted(tx, app); err != nil {
				return nil, err
			}
		}
		if len(after.Service(app).Listen) == 0 && len(dispatch.Senders(after, app)) == 0 {
			unserved = append(unserved, app)
		}
	}
	return unserved, nil
}
