package sqlite

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
)

// Copy writes a consistent copy of a routing database to a new file. The database may be in
// use. Copy does not change it.
func Copy(ctx context.Context, from, to string) error {
	s := &Store{path: from, busyTimeout: busyTimeout}
	if err := checkPath(from); err != nil {
		return err
	}
	if _, err := os.Stat(from); err != nil {
		return fmt.Errorf("cannot copy %s: %w", from, err)
	}
	c, err := connectToRead(ctx, from, "ro", busyTimeout)
	if err != nil {
		return s.explain("open", err)
	}
	_, err = s.checkSchema(ctx, c, false)
	if err := errors.Join(err, c.Close()); err != nil {
		return err
	}
	// With mode=ro, SQLite would leave an empty log beside a file that is not in use.
	if c, err = connectToRead(ctx, from, "rw", busyTimeout); err != nil {
		return s.explain("back up", err)
	}
	return errors.Join(s.writeBackup(ctx, c, to), c.Close())
}

// Strip removes everything but the operator's rows from a file. edgeproxy then treats it as
// a file that it has never written.
func Strip(ctx context.Context, path string) error {
	s := &Store{path: path, busyTimeout: busyTimeout}
	c, err := connect(ctx, path, "rw", busyTimeout)
	if err != nil {
		return s.explain("open", err)
	}
	defer c.Close()
	rows, err := c.QueryContext(ctx, `SELECT type, name FROM sqlite_schema WHERE name LIKE 'crdt\_%' ESCAPE '\' AND type IN ('table', 'trigger') ORDER BY type DESC`)
	if err != nil {
		return s.explain("read", err)
	}
	defer rows.Close()
	var drops []string
	for rows.Next() {
		var kind, name string
		if err := rows.Scan(&kind, &name); err != nil {
			return s.explain("read", err)
		}
		drops = append(drops, fmt.Sprintf(`DROP %s IF EXISTS "%s"`, kind, strings.ReplaceAll(name, `"`, `""`)))
	}
	if err := rows.Err(); err != nil {
		return s.explain("read", err)
	}
	rows.Close()
	return s.explain("clean up the database copy", inTransaction(ctx, c, func() error {
		for _, drop := range drops {
			if _, err := c.ExecContext(ctx, drop); err != nil {
				return err
			}
		}
		return nil
	}))
}
