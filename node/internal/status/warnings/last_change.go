package warnings

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
)

// maxCheckDelay is the longest time between the change of a backend and a failure of its checks that cites the change.
const maxCheckDelay = time.Minute

// citesChangeFor is how long the warning about a backend that is down cites a change. Meanwhile, each update reads the history.
const citesChangeFor = time.Hour

// citedFor is the longest time between a change and the failures of clients that cite it.
const citedFor = 24 * time.Hour

// changesSince is POP.Changes, but may also return earlier changes. The warnings of one view share a reading of the history.
func (v *view) changesSince(t time.Time) []history.Change {
	if v.changesFrom.IsZero() || t.Before(v.changesFrom) {
		v.changesFrom = t.Truncate(time.Minute)
		v.changes = v.POP.Changes(v.changesFrom)
	}
	return v.changes
}

// lastChange returns the last change that concerns an app's clients in the day before t, and the later changes, the latest
// first. Changes to backends count only if those get clients: a deploy drains the former ones right after its switch.
// If a change has since taken the clients off the failing app, only the backends of that app count.
func lastChange(v *view, f failures.Failure, t time.Time) (_ history.Change, later []history.Change, found bool) {
	app := f.App
	service := new(v.snap.Service(app))
	apps, serving := append(dispatch.Senders(v.snap, app), app), slices.Collect(maps.Keys(dispatch.Shares(v.snap, service)))
	for _, way := range dispatch.Needed(v.snap, service) {
		apps = slices.Concat(apps, way.Regular(), []string{way.Target.App})
	}
	if app == "" {
		atDefault := v.Listener.Apps(v.snap)
		apps, serving = append(apps, atDefault...), append(serving, atDefault...)
	}
	if f.FormerApp != "" {
		serving = []string{f.FormerApp}
	}
	matches := func(r history.Row) bool {
		if table, _ := ownerOf(r); table == "backends" {
			return concerns(v.snap, r, serving)
		}
		return concerns(v.snap, r, apps)
	}
	changes := v.changesSince(t.Add(-citedFor))
	for i, c := range changes {
		isInTime := precedes(c, t) && t.Sub(time.UnixMilli(c.At)) <= citedFor
		isRestore := len(c.Rows) == 0
		if isInTime && (isRestore || slices.ContainsFunc(c.Rows, matches)) {
			return c, changes[:i], true
		}
	}
	return history.Change{}, nil, false
}

// changeBefore cites the last change before the failures of an app's clients, and returns the undo that can repair them, or else
// the command that shows the change. Each may be "". If clients reach no backend, it cites only a switch to an app that
// has gone down right afterwards. Package losses and lastChangeOfBackend find the other changes that can cause that.
func changeBefore(v *view, f failures.Failure, hasOtherCause bool) (clause, command string) {
	began := time.Unix(int64(f.Since), 0)
	c, later, found := lastChange(v, f, began)
	if !found {
		return "", ""
	}
	if v.reachesNoBackend(f) && !isSwitchToDownApp(v, c, began) {
		return "", ""
	}
	clause, canUndo := cite(c, began, later)
	if !canUndo || hasOtherCause || f.FormerApp != "" {
		return clause, ""
	}
	return clause, undoOrShow(v, c, later)
}

// switchTo names the last change of the last day that has given an app more clients. The results are as for changeBefore.
func switchTo(v *view, app string) (clause, command string) {
	changes := v.changesSince(v.now.Add(-citedFor))
	i := slices.IndexFunc(changes, func(c history.Change) bool { return movedShares(v.snap, c)[app] > 0 })
	if i < 0 {
		return "", ""
	}
	c, later := changes[i], changes[:i]
	if _, canUndo := cite(c, v.now, later); canUndo {
		command = undoOrShow(v, c, later)
	}
	return fmt.Sprintf("; the change %s has sent clients to app %s", c.ID, app), command
}

// undoOrShow returns the undo of a change if that can repair an outage, or else the command that shows the change.
func undoOrShow(v *view, c history.Change, later []history.Change) string {
	return cmp.Or(repairingUndo(v, c, later), "edgeproxy history "+shellescape.Quote(c.ID))
}

// isSwitchToDownApp reports whether a change shortly before t has given more clients to an app that is down now.
func isSwitchToDownApp(v *view, c history.Change, t time.Time) bool {
	for app, gain := range movedShares(v.snap, c) {
		if gain > 0 && v.hasOnlyDownBackends(app) {
			return t.Sub(time.UnixMilli(c.At)) <= maxCheckDelay
		}
	}
	return false
}

// lastChangeOfBackend cites the last change that can have failed a backend's checks, if it came shortly before t. Otherwise
// it returns "", as it does for the change that has added the backend. changes has the latest first.
func lastChangeOfBackend(b *mesh.Backend, t time.Time, changes []history.Change) (clause, undo string) {
	isOfBackend := func(r history.Row) bool {
		table, key := ownerOf(r)
		return table == "backends" && key == cmp.Or(b.Row, b.ID)
	}
	isSuspect := func(r history.Row) bool { return isOfBackend(r) && !isHarmless(r) }
	i := slices.IndexFunc(changes, func(c history.Change) bool { return slices.ContainsFunc(c.Rows, isSuspect) })
	if i < 0 {
		return "", ""
	}
	c := changes[i]
	if !precedes(c, t) || t.Sub(time.UnixMilli(c.At)) > maxCheckDelay || addsBackend(c, cmp.Or(b.Row, b.ID)) {
		return "", ""
	}
	clause, canUndo := cite(c, t, changes)
	if !canUndo {
		return clause, ""
	}
	return clause, undoCommand(c.ID)
}

func addsBackend(c history.Change, id string) bool {
	return slices.ContainsFunc(c.Rows, func(r history.Row) bool { return r.Table == "backends" && !r.Existed && r.Key.Any() == id })
}

// harmlessColumns are the columns of a backend that its checks do not depend on. With --long-jobs, they do on hard_limit.
var harmlessColumns = []string{"weight", "soft_limit", "country"}

// isHarmless reports whether a change of a backend's row is known to affect only harmlessColumns.
func isHarmless(r history.Row) bool {
	canFailChecks := func(c history.Cell) bool { return !slices.Contains(harmlessColumns, c.Column) }
	return len(r.Cells) > 0 && !slices.ContainsFunc(r.Cells, canFailChecks)
}

// precedes reports whether a change was made before t, which may be rounded down and one tick old.
func precedes(c history.Change, t time.Time) bool {
	return t.Sub(time.UnixMilli(c.At)) > -2*time.Second
}

// cite returns a clause with the time from the change c until t. canUndo is false if the history lacks the rows of c, if
// one of changes has undone it, or if it is an undo: failures can outlast the undo that repairs them.
func cite(c history.Change, t time.Time, changes []history.Change) (clause string, canUndo bool) {
	distance := max(t.Sub(time.UnixMilli(c.At)), time.Second).Round(time.Second)
	clause = fmt.Sprintf(", %s after the change %s", distance, c.ID)
	if isUndone(c.ID, changes) {
		return clause + ", which is undone", false
	}
	return clause, c.Complete && len(c.Rows) > 0 && c.Author.Undoes == ""
}

// isUndone reports whether one of the changes, the latest first, undoes the change id and is not undone itself.
func isUndone(id string, changes []history.Change) bool {
	undone := map[string]bool{}
	for _, c := range changes {
		if !undone[c.ID] {
			for other := range strings.FieldsSeq(c.Author.Undoes) {
				undone[other] = true
			}
		}
	}
	return undone[id]
}

// concerns reports whether a row is or was a service, a backend or a client rule of one of the apps.
func concerns(snap *mesh.Snapshot, r history.Row, apps []string) bool {
	table, key := ownerOf(r)
	if table == "client_rules" {
		apps = slices.Concat(apps, []string{""}) // a rule for all apps
	}
	if i := slices.IndexFunc(r.Cells, func(c history.Cell) bool { return c.Column == "app" }); i >= 0 {
		return slices.ContainsFunc(apps, func(app string) bool { return r.Cells[i].Old.Any() == app || r.Cells[i].New.Any() == app })
	}
	switch table {
	case "backends":
		b, found := mesh.SampleBackend(snap, key)
		return found && slices.Contains(apps, b.App)
	case "client_rules":
		return !slices.ContainsFunc(snap.ClientRules, func(rule mesh.ClientRule) bool { return rule.ID == key && !slices.Contains(apps, rule.App) })
	}
	return table == "services" && slices.Contains(apps, key)
}

// ownerOf returns the table and the key of the row that r extends or is an option of, or else those of r.
func ownerOf(r history.Row) (table, key string) {
	key, _ = r.Key.Any().(string)
	return mesh.Tables.Owner(r.Table, key)
}
