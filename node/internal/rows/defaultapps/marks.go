// Package defaultapps keeps commands, files and agents from adding an app to the default listener by accident.
//
//	err := defaultapps.Keep(tx, change)               // for any change
//	err = defaultapps.KeepForBackend(tx, id, change) // faster, if it writes only one backend
//	err = defaultapps.Open(tx, "web")                // inside a change, on purpose
//
// Each change gives the apps before and after it a mark in the table default_apps. An app is marked as served if the default
// listener serves it before and after, or if it is the mesh's only app. Any other app is marked as closed. Marks outlive
// their apps, and closed wins, so a merge keeps closed what either side has closed. Plain SQL writes no mark.
//
// The package reads the transaction, because the POP's snapshot may be behind it. Package ways applies the marks.
package defaultapps

import (
	"cmp"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Tx is a transaction, or the draft of a preview.
type Tx interface {
	Source
	Put(t sqlite.Table, id string, set map[string]any) error
	Delete(t sqlite.Table, id string) (found bool, err error)
	Keys(t sqlite.Table, prefix string) ([]string, error)
}

// Keep runs a change of tx, and then writes the marks.
func Keep(tx Tx, change func() error) error { return keep(tx, change, true) }

// KeepForUndo is Keep in the form that sqlite.Store.Undo takes.
func KeepForUndo(tx *sqlite.Tx, undo func() error) error { return Keep(tx, undo) }

// KeepListed is Keep for a change that lists the apps of the default listener. So a mesh's only app is no exception.
func KeepListed(tx Tx, change func() error) error { return keep(tx, change, false) }

func keep(tx Tx, change func() error, opensOnlyApp bool) error {
	before, err := Read(tx)
	if err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	after, err := Read(tx)
	if err != nil {
		return err
	}
	return writeMarks(tx, before, after, opensOnlyApp)
}

// KeepForBackend is Keep for a change of one backend. It reads only a few rows if the backend's app has a mark.
func KeepForBackend(tx *sqlite.Tx, id string, change func() error) error {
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
	if isDone, err := areMarked(tx, slices.Compact(slices.Concat(old, now))); isDone || err != nil {
		return err
	}
	others, err := readWithout(tx, id)
	if err != nil {
		return err
	}
	return writeMarks(tx, others.with(old), others.with(now), true)
}

// areMarked reports whether each app has a mark that Trim is not about to delete.
func areMarked(tx *sqlite.Tx, apps []string) (bool, error) {
	for _, app := range apps {
		row, found, err := tx.Get(sqlite.DefaultApps, mesh.MarkServed+app)
		if err == nil && !found {
			row, found, err = tx.Get(sqlite.DefaultApps, mesh.MarkClosed+app)
		}
		if !found || goneSince(row) != 0 {
			return false, err
		}
	}
	return true, nil
}

// writeMarks writes the marks of the apps that exist before or after a change.
func writeMarks(tx Tx, before, after State, opensOnlyApp bool) error {
	apps := maps.Clone(before.apps)
	maps.Copy(apps, after.apps)
	mayOpen := opensOnlyApp && !after.hasClosedMark()
	for _, app := range slices.Sorted(maps.Keys(apps)) {
		// The change has called Open, or it is an undo that has deleted the mark closed.
		isOpened := after.has(mesh.MarkServed+app) && !before.has(mesh.MarkServed+app) || before.has(mesh.MarkClosed+app)
		isOnlyApp := mayOpen && !before.apps[app] && after.isAlone(app)
		var err error
		switch {
		case after.admits(app) && (before.Serves(app) || isOpened || isOnlyApp):
			err = after.add(tx, mesh.MarkServed+app)
		case before.Serves(app) && before.apps[app]: // only such a mark enters the history, so undo opens no other app
			err = Close(tx, app)
		default:
			err = after.add(tx, mesh.MarkClosed+app)
		}
		if err := cmp.Or(err, after.renew(tx, mesh.MarkServed+app), after.renew(tx, mesh.MarkClosed+app)); err != nil {
			return err
		}
	}
	return nil
}

// add writes a mark if the state lacks it.
func (s State) add(tx Tx, id string) error {
	if s.has(id) {
		return nil
	}
	return tx.Put(sqlite.DefaultApps, id, nil)
}

// Open lets the default listener serve an app. Call it only if State.Obstacle finds none after the change. Otherwise
// a concurrent removal of the obstacle would open the app.
func Open(tx Tx, app string) error {
	if _, err := tx.Delete(sqlite.DefaultApps, mesh.MarkClosed+app); err != nil {
		return err
	}
	return tx.Put(sqlite.DefaultApps, mesh.MarkServed+app, map[string]any{"gone_ms": nil})
}

// Close takes an app off the default listener, which has served it.
func Close(tx Tx, app string) error {
	return tx.Put(sqlite.DefaultApps, mesh.MarkClosed+app, map[string]any{"was_served": int64(1)})
}
