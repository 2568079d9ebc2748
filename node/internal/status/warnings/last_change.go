package warnings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// maxCheckDelay is the longest time between the change of a backend and a failure of its checks that cites the change.
const maxCheckDelay = time.Minute

// citesChangeFor is how long the warning about a backend that is down cites a change. Meanwhile, each update reads the history.
const citesChangeFor = time.Hour

// lastChange cites the last change that concerns an app's clients in the day before t. Without one it returns "".
func lastChange(v *view, app string, t time.Time) (clause, undo string) {
	apps := append(dispatch.Senders(v.snap, app), app)
	for _, way := range dispatch.Needed(v.snap, new(v.snap.Service(app))) {
		apps = slices.Concat(apps, way.Regular(), []string{way.Target.App})
	}
	if app == "" {
		apps = append(apps, v.Listener.Apps(v.snap)...)
	}
	matches := func(r history.Row) bool { return concerns(v.snap, r, apps) }
	changes := v.POP.Changes(t.Add(-24 * time.Hour))
	for _, c := range changes {
		if precedes(c, t) && (len(c.Rows) == 0 || slices.ContainsFunc(c.Rows, matches)) { // a restore has no rows
			return cite(c, t, changes)
		}
	}
	return "", ""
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
	addsBackend := func(r history.Row) bool { return r.Table == "backends" && !r.Existed && isOfBackend(r) }
	if !precedes(c, t) || t.Sub(time.UnixMilli(c.At)) > maxCheckDelay || slices.ContainsFunc(c.Rows, addsBackend) {
		return "", ""
	}
	return cite(c, t, changes)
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

// cite returns a clause that says how long after c the time t is, and the command that undoes c. There is no command
// if the history lacks its rows, if one of changes has undone it, or if it is an undo: failures can outlast the undo
// that repairs them.
func cite(c history.Change, t time.Time, changes []history.Change) (clause, undo string) {
	distance := max(t.Sub(time.UnixMilli(c.At)), time.Second).Round(time.Second)
	clause = fmt.Sprintf(", %s after the change %s", distance, c.ID)
	if isUndone(c.ID, changes) {
		return clause + ", which is undone", ""
	}
	if c.Complete && len(c.Rows) > 0 && c.Author.Undoes == "" {
		undo = "edgeproxy undo " + shellescape.Quote(c.ID) + "  # if that change is the cause"
	}
	return clause, undo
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
