package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/edgeproxy/edgeproxy/crdt/history"
)

// KeepAccess prepares a copy of a database to take the place of the file current. It copies from there what
// must not go back in time: the tokens with their options, so that a token that was revoked since does not
// work again, and the history of this POP, with a new entry for the restore. If asWritten is set, the copy's own tokens and history
// are removed, because they would count as written now on every POP.
func KeepAccess(ctx context.Context, copied, current string, asWritten bool) error {
	s := &Store{path: copied, busyTimeout: busyTimeout}
	c, err := connect(ctx, copied, "rw", busyTimeout)
	if err != nil {
		return s.explain("open", err)
	}
	defer c.Close()
	_, missing := os.Stat(current)
	if err := s.addMissing(ctx, c, false); err != nil { // an old backup lacks tables and columns
		return err
	}
	for _, t := range []Table{Tokens, Options, Changes} {
		if asWritten {
			if _, err := c.ExecContext(ctx, "DELETE FROM "+t.Name+" WHERE "+keptRows(t)); err != nil {
				return s.explain("write", err)
			}
		}
		if errors.Is(missing, fs.ErrNotExist) {
			continue
		}
		if err := copyRows(ctx, c, t, current); err != nil {
			return s.explain("write", err)
		}
	}
	return nil
}

// keptRows returns the condition for the rows of a table that KeepAccess keeps.
func keptRows(t Table) string {
	if t.Name == Options.Name {
		return "id GLOB 'tokens/*'"
	}
	return "true"
}

// copyRows copies the rows of one table from the file current to c. A damaged file counts as empty.
func copyRows(ctx context.Context, c *conn, t Table, current string) error {
	from, err := connect(ctx, current, "ro", busyTimeout)
	if err != nil {
		return unlessDamaged(ctx, err)
	}
	defer from.Close()
	have, err := columnsOf(ctx, from, t.Name)
	if err != nil || len(have) == 0 {
		return unlessDamaged(ctx, err)
	}
	var columns, sets []string
	for _, column := range t.Columns {
		if hasColumn(have, column) {
			columns, sets = append(columns, column), append(sets, column+" = excluded."+column)
		}
	}
	condition, self, args := keptRows(t), "", []any{}
	if t.Name == Changes.Name { // other POPs have their own history
		if _, err := from.queryRow(ctx, []any{&self}, "SELECT node FROM crdt_control"); err != nil || self == "" {
			return unlessDamaged(ctx, err)
		}
		condition, args = "substr(id, 1, length(?1) + 1) = ?1 || ':'", []any{self}
	}
	if _, err := c.ExecContext(ctx, "ATTACH ? AS previous", uri(current, "ro")); err != nil {
		return unlessDamaged(ctx, err)
	}
	defer func() { _, _ = c.ExecContext(context.WithoutCancel(ctx), "DETACH previous") }()
	list := strings.Join(columns, ", ")
	_, err = c.ExecContext(ctx, fmt.Sprintf("INSERT INTO main.%[1]s (%[2]s) SELECT %[2]s FROM previous.%[1]s WHERE %[3]s IS NOT NULL AND %[4]s ON CONFLICT (%[3]s) DO UPDATE SET %[5]s",
		t.Name, list, columns[0], condition, strings.Join(sets[1:], ", ")), args...)
	if resultCode(err) == codeCorrupt { // a damaged file, which is why it is replaced
		err = nil
	}
	if err != nil || self == "" {
		return err
	}
	author, _ := history.AuthorOf(ctx)
	_, err = c.ExecContext(ctx, "INSERT OR IGNORE INTO main.changes (id, at_ms, author, via, complete) VALUES (? || ':restore-' || unixepoch(), unixepoch() * 1000, ?, ?, 1)",
		self, textOrNull(author.Name).Any(), history.ViaRestore)
	return err
}

// unlessDamaged returns err, or nil if it means that a file is damaged or no routing database: then that is why
// the file is replaced.
func unlessDamaged(ctx context.Context, err error) error {
	switch resultCode(err) {
	case codeCorrupt, codeNotADB, codeError:
		return ctx.Err()
	}
	return err
}

// IsReplica reports whether a file has records and triggers, so that Restore can write to it.
func IsReplica(ctx context.Context, path string) bool {
	c, err := connect(ctx, path, "ro", busyTimeout)
	if err != nil {
		return false
	}
	defer c.Close()
	k, err := readControl(ctx, c)
	return err == nil && k.found
}
