package warnings

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// lastChange returns a clause about the last change that concerns an app's clients in the day before t, or "".
// It also returns the command that undoes the change. There is none if the history lacks its rows, if it is undone
// already, or if it is an undo: failures can outlast the undo that repairs them.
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
		// t is rounded down, and is one tick old. A restore has no rows.
		if distance := t.Sub(time.UnixMilli(c.At)); distance > -2*time.Second && (len(c.Rows) == 0 || slices.ContainsFunc(c.Rows, matches)) {
			clause = fmt.Sprintf(", %s after the change %s", max(distance, time.Second).Round(time.Second), c.ID)
			if isUndone(c.ID, changes) {
				return clause + ", which is undone", ""
			}
			if c.Complete && len(c.Rows) > 0 && c.Author.Undoes == "" {
				undo = "edgeproxy undo " + shellescape.Quote(c.ID) + "  # if that change is the cause"
			}
			return clause, undo
		}
	}
	return "", ""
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
	key, _ := r.Key.Any().(string)
	if r.Table == "options" {
		r.Table, key, _ = schema.CutOptionID(key)
	} else if t := mesh.Tables.Get(r.Table); t != nil && t.Extends != "" {
		r.Table = t.Extends
	}
	if r.Table == "client_rules" {
		apps = slices.Concat(apps, []string{""}) // a rule for all apps
	}
	if i := slices.IndexFunc(r.Cells, func(c history.Cell) bool { return c.Column == "app" }); i >= 0 {
		return slices.ContainsFunc(apps, func(app string) bool { return r.Cells[i].Old.Any() == app || r.Cells[i].New.Any() == app })
	}
	switch r.Table {
	case "backends":
		b, found := mesh.SampleBackend(snap, key)
		return found && slices.Contains(apps, b.App)
	case "client_rules":
		return !slices.ContainsFunc(snap.ClientRules, func(rule mesh.ClientRule) bool { return rule.ID == key && !slices.Contains(apps, rule.App) })
	}
	return r.Table == "services" && slices.Contains(apps, key)
}
