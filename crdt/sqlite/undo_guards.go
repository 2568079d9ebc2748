package sqlite

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
	"github.com/edgeproxy/edgeproxy/crdt/internal/lists"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// An undo skips each row that was written since. But a service, its restrictions and its backends are separate rows,
// and a part of them must not return without the part that guards it.

const (
	lacksRoutes  history.Reason = "it would lack its routes and their guards; undo their later change in the same command, or add the service again"
	lacksService history.Reason = "its backends would return without it; undo its later removal in the same command, or add it again first"
)

// restoreRestrictions adds the restrictions of a returning service to the plan, even if they were deleted again. Another POP
// may have ended --private only after it had moved the listener, and that update was lost in the removal.
func restoreRestrictions(rows []history.Row, plan *Undone) {
	for _, r := range slices.Backward(rows) {
		isDeletedAgain := func(k history.Skipped) bool {
			return k.Table == r.Table && k.Key == r.Key && k.Reason == history.DeletedSince
		}
		if !r.Exists && isRestriction(r) && slices.ContainsFunc(plan.Skipped, isDeletedAgain) && plan.adds(ownerOf(r)) {
			insert, _ := history.Undo([]history.Row{r}, func(crdt.Key) crdt.Record { return crdt.Record{} })
			plan.Writes, plan.Skipped = append(plan.Writes, insert...), slices.DeleteFunc(plan.Skipped, isDeletedAgain)
		}
	}
}

func isRestriction(r history.Row) bool {
	id, _ := r.Key.Any().(string)
	_, _, name := schema.CutOptionID(id)
	return r.Table == Options.Name && schema.Restricts(name)
}

// skipIfUnguarded empties a plan that adds a service without its routes, or backends without their service. It skips
// all rows, because the default listener would serve the backends that return.
func skipIfUnguarded(plan *Undone) {
	for _, k := range plan.Skipped {
		l, hasList := lists.In(k.Table, k.Key)
		switch {
		case !hasList:
		case k.Table == Options.Name && plan.adds(l.Service()):
			plan.skipAll(l.App, lacksRoutes)
		case k.Table == Services.Name && k.Reason == history.DeletedSince && plan.addsBackendOf(l.App):
			plan.skipAll(l.App, lacksService)
		}
	}
}

func (u *Undone) skipAll(app string, reason history.Reason) {
	u.Writes = nil
	u.Skipped = append(u.Skipped, history.Skipped{Table: Services.Name, Key: crdt.TextValue(app), Reason: reason})
}

// adds reports whether the undo inserts a row.
func (u *Undone) adds(key crdt.Key) bool {
	return slices.ContainsFunc(u.Writes, func(w history.Row) bool {
		return w.Exists && !w.Existed && w.Table == key.Table && crdt.PK(w.Key) == key.PK
	})
}

func (u *Undone) addsBackendOf(app string) bool {
	setsApp := func(c history.Cell) bool { return c.Column == "app" && c.New == crdt.TextValue(app) }
	return slices.ContainsFunc(u.Writes, func(w history.Row) bool {
		return w.Table == Backends.Name && slices.ContainsFunc(w.Cells, setsApp)
	})
}
