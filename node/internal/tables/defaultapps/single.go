package defaultapps

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// KeepForBackend is Keep for a change of one backend. It usually reads only the rows of the backend's app.
func (k Keeper) KeepForBackend(tx *sqlite.Tx, id string, change func() error) error {
	old, err := tx.AppOfBackend(id)
	if err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	now, err := tx.AppOfBackend(id)
	if err != nil {
		return err
	}
	if isDone, err := k.markBackend(tx, id, old, now); isDone || err != nil {
		return err
	}
	others, err := k.readWithout(tx, id)
	if err != nil {
		return err
	}
	return k.writeMarks(tx, others.with(old), others.with(now))
}

// markBackend closes the app of a backend if it is new. It returns false if the marks depend on the whole state.
func (k Keeper) markBackend(tx *sqlite.Tx, id string, old, now []string) (isDone bool, err error) {
	for _, app := range slices.Compact(slices.Concat(old, now)) {
		m, err := marksOf(tx, app)
		if err != nil || m.isDated {
			return false, err
		}
		isMarked := m.served || m.closed
		if isMarked && (k.IsAgent || slices.Contains(now, app)) {
			continue
		}
		hasOthers, err := tx.HasOtherBackend(id)
		if err != nil {
			return false, err
		}
		if isMarked && hasOthers {
			continue // the mesh has not lost its only app, and AppUse may read all backends
		}
		isUsed, isAnyClosed, err := tx.AppUse(app, id)
		switch {
		case isMarked && (isUsed || isAnyClosed): // the mesh has not lost its only app
		case isUsed || !isAnyClosed || slices.Contains(old, app):
			return false, err
		default:
			return true, tx.Put(sqlite.DefaultApps, mesh.MarkClosed+app, nil)
		}
	}
	return true, nil
}

// KeepForService is Keep for a change of one service, and of those that it leads to. It reads only their rows if
// their apps are closed or new.
func (k Keeper) KeepForService(tx *sqlite.Tx, app string, change func() error) error {
	areOff, err := areOffDefault(tx, app)
	if err != nil {
		return err
	}
	if !areOff {
		return k.Keep(tx, change)
	}
	if err := change(); err != nil {
		return err
	}
	apps, err := appsOfService(tx, app)
	for _, other := range apps {
		m, readErr := marksOf(tx, other)
		switch {
		case readErr != nil || m.closed && !m.isDated:
		case m.served && !m.closed && other == app: // the change has called Open
		case m.served && !m.closed:
			err = cmp.Or(err, Close(tx, other))
		default: // also an app of SQL that has no mark yet, which an undo then leaves closed
			err = cmp.Or(err, tx.Put(sqlite.DefaultApps, mesh.MarkClosed+other, map[string]any{"gone_ms": nil}))
		}
		err = cmp.Or(err, readErr)
	}
	return err
}

// areOffDefault reports whether each app of a service is closed, or is new and not the mesh's first.
func areOffDefault(tx *sqlite.Tx, service string) (bool, error) {
	apps, err := appsOfService(tx, service)
	for _, app := range apps {
		m, err := marksOf(tx, app)
		if m.closed {
			continue
		}
		isUsed, isAnyClosed, useErr := tx.AppUse(app, "")
		if m.served || isUsed || !isAnyClosed || app != service {
			return false, cmp.Or(err, useErr)
		}
	}
	return true, err
}

// appsOfService returns an app, and those to which its service sends clients.
func appsOfService(tx *sqlite.Tx, app string) ([]string, error) {
	ids, err := tx.Keys(sqlite.Options, schema.OptionID(sqlite.Services.Name, app, ""))
	get := func(t sqlite.Table, ids ...string) (rows [][]any) {
		for _, id := range ids {
			row, found, getErr := tx.Get(t, id)
			if found {
				rows = append(rows, row)
			}
			err = cmp.Or(err, getErr)
		}
		return rows
	}
	rows := mesh.Rows{Services: get(sqlite.Services, app), NamedOptions: get(sqlite.Options, ids...)}
	service := mesh.NewSnapshot(mesh.POP{}, rows, nil).Service(app)
	return slices.Concat([]string{app}, service.ServingApps(), service.Routes.Targets()), err
}

// appMarks says which marks an app has.
type appMarks struct {
	served, closed bool
	isDated        bool // Trim is about to delete one
}

func marksOf(tx *sqlite.Tx, app string) (appMarks, error) {
	served, isServed, servedErr := tx.Get(sqlite.DefaultApps, mesh.MarkServed+app)
	closed, isClosed, err := tx.Get(sqlite.DefaultApps, mesh.MarkClosed+app)
	isDated := isServed && goneSince(served) != 0 || isClosed && goneSince(closed) != 0
	return appMarks{isServed, isClosed, isDated}, cmp.Or(servedErr, err)
}
