// Package history describes changes of rows and their authors, and computes how to undo a change.
//
//	row, changed := history.Diff(key, before, after)
//	encoder.Add(&row)                              // to store it; Decode decodes a part
//	writes, skipped := history.Undo(rows, records) // given the present records
//
// The package has no I/O. Package crdt/sqlite stores changes and applies the result of Undo.
package history

import (
	"context"
	"strings"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// Values of Author.Via: the interfaces through which rows are changed.
const (
	ViaAPI     = "api"
	ViaCLI     = "cli"
	ViaSQL     = "sqlite3" // any program that writes to the database file
	ViaDeploy  = "deploy"
	ViaUndo    = "undo"
	ViaRestore = "restore"
	ViaPOP     = "pop" // the POP itself, for example on behalf of agents; not recorded
)

// Author is the author of a change.
type Author struct {
	// Name is the name of the API token, or user@machine as the command line reports it, which is
	// not verified. It is empty if neither is known.
	Name   string
	Via    string
	Undoes string // ids of the changes that this change undoes, separated by spaces
}

type authorKey struct{}

// WithAuthor returns a context for writes to the database in the name of a.
func WithAuthor(ctx context.Context, a Author) context.Context {
	return context.WithValue(ctx, authorKey{}, a)
}

// AuthorOf returns the author that WithAuthor has set. It returns false if there is none.
func AuthorOf(ctx context.Context) (a Author, ok bool) {
	a, ok = ctx.Value(authorKey{}).(Author)
	return a, ok
}

// Change is a change of one or more rows: by one API request, or by all programs that wrote to the
// database file within a few milliseconds.
type Change struct {
	ID     string // POP:number
	At     int64  // milliseconds since 1970, in mesh time
	Author Author
	Rows   []Row // in the order in which they changed

	Complete bool // Rows contains all rows of the change
}

// POP returns the POP at which the change was made, or "" if the ID is invalid.
func (c *Change) POP() string {
	pop, _, _ := CutID(c.ID)
	return pop
}

// CutID splits the id of a change, or of a part of it, into the POP and the rest. It returns false
// if id contains no colon.
func CutID(id string) (pop, number string, ok bool) {
	i := strings.LastIndexByte(id, ':')
	if i < 0 {
		return "", "", false
	}
	return id[:i], id[i+1:], true
}

// Row is the change of a row.
type Row struct {
	Table   string
	Key     crdt.Value // value of the primary key
	Time    crdt.Time  // of the change, as in the stamps of the record
	Before  crdt.Time  // of the previous write or delete of the row
	Existed bool       // the row existed before the change
	Exists  bool       // the row exists after the change
	TooLong bool       // Cells is empty because the values were too long
	Cells   []Cell     // columns whose values changed, sorted by name
}

// Cell is the change of a column. Old is NULL if the row did not exist before, New if it does not
// exist afterwards.
type Cell struct {
	Column   string
	Old, New crdt.Value
	OldTime  crdt.Time // from the stamp of Old
}

// Diff returns the change from record before to record after of the same row. changed is false if
// the row has the same values in both, or exists in neither.
func Diff(key crdt.Value, before, after crdt.Record) (r Row, changed bool) {
	changed = r.Diff(key, before, after)
	return r, changed
}

// Diff sets r to the change from record before to record after, like the function Diff. It reuses
// the memory of r.Cells.
func (r *Row) Diff(key crdt.Value, before, after crdt.Record) (changed bool) {
	*r = Row{Table: after.Table, Key: key, Time: after.Latest(), Existed: before.Live(), Exists: after.Live(), Before: before.Latest(), Cells: r.Cells[:0]}
	oldCells, newCells := before.Cells, after.Cells
	for len(oldCells) > 0 || len(newCells) > 0 {
		var c Cell
		switch {
		case len(newCells) == 0 || len(oldCells) > 0 && oldCells[0].Column < newCells[0].Column:
			c = Cell{Column: oldCells[0].Column, Old: oldCells[0].Value, OldTime: oldCells[0].Stamp.Time}
			oldCells = oldCells[1:]
		case len(oldCells) == 0 || newCells[0].Column < oldCells[0].Column:
			c = Cell{Column: newCells[0].Column, New: newCells[0].Value}
			newCells = newCells[1:]
		default:
			c = Cell{Column: newCells[0].Column, Old: oldCells[0].Value, New: newCells[0].Value, OldTime: oldCells[0].Stamp.Time}
			oldCells, newCells = oldCells[1:], newCells[1:]
		}
		if !r.Existed {
			c.Old, c.OldTime = crdt.Value{}, 0
		}
		if !r.Exists {
			c.New = crdt.Value{}
		}
		if c.Old != c.New {
			r.Cells = append(r.Cells, c)
		}
	}
	return r.Existed != r.Exists || len(r.Cells) > 0
}
