package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"io/fs"
	"os"
)

// KeepPOPKeys replaces the POPs' keys in a copy of a database by those in the file current, or
// removes them if there is no such file. With the keys of a backup, POPs that were installed
// again since would be refused.
func KeepPOPKeys(ctx context.Context, copied, current string) error {
	s := &Store{path: copied, busyTimeout: busyTimeout}
	c, err := connect(ctx, copied, "rw", busyTimeout)
	if err != nil {
		return s.explain("open", err)
	}
	defer c.Close()
	if columns, err := columnsOf(ctx, c, PopKeys.Name); err != nil || len(columns) == 0 {
		return s.explain("read", err)
	}
	k, err := readControl(ctx, c)
	if err != nil {
		return s.explain("read", err)
	}
	keys, err := popKeys(ctx, current)
	if err != nil {
		return err
	}
	return s.explain("write", inTransaction(ctx, c, func() error {
		if k.found {
			for _, statement := range []string{
				"UPDATE crdt_control SET applying = 1",
				"DELETE FROM crdt_owners WHERE tbl = (SELECT id FROM crdt_names WHERE name = 'pop_keys')",
				"DELETE FROM crdt_rows WHERE tbl = (SELECT id FROM crdt_names WHERE name = 'pop_keys')",
				"DELETE FROM crdt_quarantine WHERE tbl = (SELECT id FROM crdt_names WHERE name = 'pop_keys')",
				"DELETE FROM crdt_inbox WHERE tbl = 'pop_keys'",
			} {
				if err := c.exec(ctx, statement); err != nil {
					return err
				}
			}
		}
		if err := c.exec(ctx, "DELETE FROM pop_keys"); err != nil {
			return err
		}
		for _, row := range keys {
			if err := c.exec(ctx, "INSERT INTO pop_keys (node, public_key) VALUES (?, ?)", row...); err != nil {
				return err
			}
			if !k.found {
				continue
			}
			// As old as possible, so that a key that the mesh knows wins.
			if err := c.exec(ctx, "INSERT INTO crdt_inbox (tbl, pk, at, mask) VALUES ('pop_keys', ?, 0, -1)", row[0]); err != nil {
				return err
			}
		}
		if !k.found {
			return nil
		}
		return c.exec(ctx, "UPDATE crdt_control SET applying = 0")
	}))
}

// popKeys reads the table pop_keys of a file. A file that is missing, damaged or without that
// table has no keys.
func popKeys(ctx context.Context, path string) (keys [][]any, err error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	c, err := connect(ctx, path, "ro", busyTimeout)
	if err == nil {
		defer c.Close()
		err = c.eachRow(ctx, func(rows *sql.Rows) error {
			row, err := scanRow(rows, make([]any, len(PopKeys.Columns)))
			keys = append(keys, row)
			return err
		}, PopKeys.query()+" WHERE node IS NOT NULL")
	}
	switch resultCode(err) {
	case codeCorrupt, codeNotADB, codeError: // a damaged file, which is why it is restored
		return nil, ctx.Err()
	}
	return keys, (&Store{path: path}).explain("read", err)
}
