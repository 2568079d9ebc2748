package warnings

import (
	"slices"
	"strings"
	"sync"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/status/losses"
)

const (
	dryRunPause  = 30 * time.Second // without dry runs, after one that has not finished
	maxDryRunAge = time.Minute      // of a result, because the history lacks what agents change
)

func undoCommand(ids ...string) string { return "edgeproxy undo " + shellescape.QuoteCommand(ids) }

// repairingUndo returns the command that undoes a change, or "" if that cannot repair an outage. If the change has moved
// clients to other apps, the command also undoes the later changes to the backends of the former apps, such as their drain.
func repairingUndo(v *view, c history.Change, later []history.Change) string {
	needed := map[string]bool{c.ID: true}
	for app, gain := range movedShares(v.snap, c) {
		if gain >= 0 {
			continue
		}
		restoresBackends := false
		for _, other := range later {
			if changesBackendOf(v.snap, other, app) {
				needed[other.ID], restoresBackends = true, true
			}
		}
		if !v.mayServeAfterUndo(app, restoresBackends) {
			return ""
		}
	}
	var ids []string
	for _, other := range later {
		if needed[other.ID] {
			ids = append(ids, other.ID)
		}
	}
	ids = append(ids, c.ID)
	if len(ids) > losses.MaxUndone || !v.dryRuns.isClean(v, ids) {
		return ""
	}
	return undoCommand(ids...)
}

// movedShares returns what each app has gained or lost by the --to and the routes of a change, as parts of dispatch.Shares.
func movedShares(snap *mesh.Snapshot, c history.Change) map[string]int {
	gains := map[string]int{}
	for _, r := range c.Rows {
		key, _ := r.Key.Any().(string)
		table, app, option := schema.CutOptionID(key)
		if r.Table != "options" || table != "services" || !slices.Contains(losses.Directions, option) {
			continue
		}
		s := snap.Service(app)
		for app, parts := range dispatch.Shares(snap, &s) {
			gains[app] += parts
		}
		for _, cell := range r.Cells {
			_ = mesh.Tables.Get(table).Option(option).Field.Read(&s, cell.Old.Any()) // the dry run warns of an invalid value
		}
		for app, parts := range dispatch.Shares(snap, &s) {
			gains[app] -= parts
		}
	}
	return gains
}

// changesBackendOf reports whether a change has altered or removed a backend of an app. It ignores a backend that the change adds.
func changesBackendOf(snap *mesh.Snapshot, c history.Change, app string) bool {
	return slices.ContainsFunc(c.Rows, func(r history.Row) bool {
		table, id := ownerOf(r)
		return table == "backends" && concerns(snap, r, []string{app}) && !addsBackend(c, id)
	})
}

// mayServeAfterUndo reports whether an app has a backend that passes its checks or sleeps, and that is in use after an undo.
// restoresBackends is true if that undo reverts changes to the app's backends. A drained backend is still checked, but
// the process of a disabled or removed one may have ended.
func (v *view) mayServeAfterUndo(app string, restoresBackends bool) bool {
	down := v.Router.Down()
	return mesh.Any(v.snap.OfApp(app), func(b *mesh.Backend) bool {
		_, isDown := slices.BinarySearch(down, b.ID)
		isUsable := b.IsEnabled() && !b.Expired && (restoresBackends || !b.Draining)
		return isUsable && !isDown && (b.Sleeps() || len(v.Health.Verdicts(b.ID)) > 0)
	})
}

// dryRuns keeps the results of the dry runs of undos until the next change, because each reads all rows. It is safe for concurrent use.
type dryRuns struct {
	mu         sync.Mutex
	lastChange string // its ID
	clearedAt  time.Time
	clean      map[string]bool // by command
	timedOutAt time.Time
}

// isClean reports whether an undo would write something, without a warning or a refusal. The ids are from v.changes.
func (d *dryRuns) isClean(v *view, ids []string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if latest := v.changes[0].ID; latest != d.lastChange || v.now.Sub(d.clearedAt) > maxDryRunAge {
		d.lastChange, d.clearedAt, d.clean = latest, v.now, map[string]bool{}
	}
	command := undoCommand(ids...)
	if isClean, isKnown := d.clean[command]; isKnown || time.Since(d.timedOutAt) < dryRunPause {
		return isClean
	}
	isClean, hasFinished := v.POP.TryUndo(ids)
	if !hasFinished {
		d.timedOutAt = time.Now()
		return false
	}
	d.clean[command] = isClean
	return isClean
}

// omitContainedUndos removes each undo command that another one of the same group contains, so that the operator
// need not choose between them. It reads the commands' text, because the warnings of other POPs have nothing else.
func omitContainedUndos(all []api.Warning) {
	undos := map[string][]string{} // by group
	for _, w := range all {
		for line := range strings.SplitSeq(w.Command, "\n") {
			if w.Group != "" && len(undoneBy(line)) > 0 {
				undos[w.Group] = append(undos[w.Group], line)
			}
		}
	}
	for i, w := range all {
		isContained := func(line string) bool {
			return slices.ContainsFunc(undos[w.Group], func(other string) bool { return containsUndo(other, line) })
		}
		for _, command := range []*string{&all[i].Command, &all[i].PathlessCommand} {
			*command = strings.Join(slices.DeleteFunc(strings.Split(*command, "\n"), isContained), "\n")
		}
	}
}

// containsUndo reports whether the command line outer undoes all that inner undoes, and more.
func containsUndo(outer, inner string) bool {
	outerIDs, innerIDs := undoneBy(outer), undoneBy(inner)
	isMissing := func(id string) bool { return !slices.Contains(outerIDs, id) }
	return len(innerIDs) > 0 && len(outerIDs) > len(innerIDs) && !slices.ContainsFunc(innerIDs, isMissing)
}

// undoneBy returns the ids of the changes that a command line undoes. It returns nil for other commands.
func undoneBy(line string) []string {
	ids, isUndo := strings.CutPrefix(line, "edgeproxy undo ")
	if !isUndo {
		return nil
	}
	return strings.Fields(ids)
}
