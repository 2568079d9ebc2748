// Package defaultapps keeps commands, files and agents from adding an app to the default listener by accident.
//
//	var k defaultapps.Keeper
//	err := k.Keep(tx, change)               // for any change
//	err = k.KeepForBackend(tx, id, change)  // faster, if it writes one backend
//	err = k.KeepForService(tx, app, change) // or one service
//	err = defaultapps.Open(tx, "web")       // inside a change, on purpose
//
// Each change gives the apps before and after it a mark in the table default_apps. An app is marked as served if the default
// listener serves it before and after, or if it is the mesh's first app. Any other app is marked as closed. Marks outlive
// their apps, and closed wins, so a merge keeps closed what either side has closed. Plain SQL writes no mark.
//
// The package reads the transaction, because the POP's snapshot may be behind it. Package dispatch applies the marks.
package defaultapps

import (
	"cmp"
	"fmt"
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

// Keeper writes the marks of changes. The zero value is for an operator's command.
type Keeper struct {
	IsAgent  bool         // an agent may only be restarting, so the app that it removes stays the mesh's first
	HasList  bool         // the change lists the apps of the default listener, so the first app is no exception
	Unsynced func() error // returns an error while this POP waits for the rows of the others; may be nil

	Current *mesh.Snapshot // the POP's snapshot, whose parsed routes save time; may be nil
}

// Keep runs a change of tx, and then writes the marks.
func (k Keeper) Keep(tx Tx, change func() error) error {
	before, err := k.Read(tx)
	if err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	k.Current = before.services
	after, err := k.Read(tx)
	if err != nil {
		return err
	}
	return k.writeMarks(tx, before, after)
}

// KeepForUndo is Keep in the form that sqlite.Store.Undo takes.
func (k Keeper) KeepForUndo(tx *sqlite.Tx, undo func() error) error { return k.Keep(tx, undo) }

// writeMarks writes the marks of the apps that exist before or after a change.
func (k Keeper) writeMarks(tx Tx, before, after State) error {
	apps := maps.Clone(before.apps)
	maps.Copy(apps, after.apps)
	if app, ok := before.onlyApp(); ok && !after.apps[app] && !k.IsAgent && !k.HasList {
		// The mesh is as new, so that an operator can correct a misspelled name.
		if _, err := tx.Delete(sqlite.DefaultApps, mesh.MarkServed+app); err != nil {
			return err
		}
		delete(apps, app)
		delete(after.marks, mesh.MarkServed+app)
	}
	for _, app := range slices.Sorted(maps.Keys(apps)) {
		isFirst := !k.HasList && !before.apps[app] && after.isAlone(app) && after.admits(app)
		if isFirst && k.Unsynced != nil {
			if err := k.Unsynced(); err != nil {
				return fmt.Errorf("cannot tell whether this is the mesh's first app, which the default listener would serve: %w, or try again in a moment", err)
			}
		}
		err := writeMark(tx, before, after, app, isFirst)
		if err := cmp.Or(err, after.renew(tx, mesh.MarkServed+app), after.renew(tx, mesh.MarkClosed+app)); err != nil {
			return err
		}
	}
	return nil
}

// writeMark writes the mark of one app.
func writeMark(tx Tx, before, after State, app string, isFirst bool) error {
	served, closed := mesh.MarkServed+app, mesh.MarkClosed+app
	isOpened := after.has(served) && !before.has(served) || before.has(closed) // by Open, or by an undo that has deleted closed
	isTakenBack := before.has(served) && !after.has(served)                    // by the undo of Open
	isRepaired := before.isInvalid(app) && before.has(served)
	isMeantForDefault := before.Serves(app) || isOpened || isFirst || isRepaired
	switch {
	case before.isInvalid(app) && after.isInvalid(app): // the repaired row decides
		return nil
	case after.admits(app) && !isTakenBack && isMeantForDefault:
		return after.add(tx, served)
	case before.Serves(app) && before.apps[app]: // only such a mark enters the history, so undo opens no other app
		return Close(tx, app)
	}
	return after.add(tx, closed)
}

// add writes a mark if the state lacks it.
func (s State) add(tx Tx, id string) error {
	if s.has(id) {
		return nil
	}
	return tx.Put(sqlite.DefaultApps, id, nil)
}

// Open adds an app to the default listener, which has not served it. Call it only if State.Obstacle finds none after
// the change. Otherwise a concurrent removal of the obstacle would open the app.
func Open(tx Tx, app string) error {
	wasClosed, err := tx.Delete(sqlite.DefaultApps, mesh.MarkClosed+app)
	if err != nil {
		return err
	}
	columns := map[string]any{"gone_ms": nil}
	if !wasClosed { // an undo has no mark closed to restore, so this one must enter the history
		columns["was_served"] = int64(0)
	}
	return tx.Put(sqlite.DefaultApps, mesh.MarkServed+app, columns)
}

// Close takes an app off the default listener, which has served it.
func Close(tx Tx, app string) error {
	return tx.Put(sqlite.DefaultApps, mesh.MarkClosed+app, map[string]any{"was_served": int64(1)})
}
