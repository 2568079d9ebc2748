package conflicts

import (
	"fmt"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/history"
)

// Write is the change of a row, with the row that it belongs to.
type Write struct {
	history.Row
	Owner crdt.Record // the current service, backend or token of an option; otherwise the row itself
}

// App returns the app of a service, a backend or a client rule, and "" for a token.
func (w Write) App() string {
	switch w.Owner.Table {
	case "services":
		return idOf(w.Owner.Key)
	case "backends", "client_rules":
		return w.value("app")
	}
	return ""
}

// value returns a column of the owner as the write has left it, or as it was when the write deleted the row.
func (w Write) value(column string) string {
	switch c := w.cell(column); {
	case c.Column == "":
		return textOf(w.Owner.Cell(column).Value)
	case w.Exists:
		return textOf(c.New)
	default:
		return textOf(c.Old)
	}
}

// cell returns the change of a column, or the zero Cell if the write has left it as it was.
func (w Write) cell(column string) history.Cell {
	if i := slices.IndexFunc(w.Cells, func(c history.Cell) bool { return c.Column == column }); i >= 0 {
		return w.Cells[i]
	}
	return history.Cell{}
}

func idOf(row crdt.Key) string {
	if columns, _ := row.Columns(); len(columns) == 1 {
		return textOf(columns[0])
	}
	return ""
}

// textOf returns a text or a blob, and "" for other values.
func textOf(v crdt.Value) string {
	if v.Kind() != crdt.Text && v.Kind() != crdt.Blob {
		return ""
	}
	return fmt.Sprintf("%s", v.Any())
}
