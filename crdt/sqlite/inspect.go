package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// Inspect reads the operator's tables of a file without adopting it. It also checks the
// file for damage. It changes and creates nothing.
func Inspect(ctx context.Context, path string) (*Image, error) {
	if err := checkPath(path); err != nil {
		return nil, err
	}
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("cannot open %s: %w: create it with edgeproxy serve or sql/create_routing_db.sql", path, ErrVanished)
	}
	s := &Store{path: path, readOnly: true}
	c, err := connectToRead(ctx, path, "ro", busyTimeout)
	if err != nil {
		return nil, s.explain("open", err)
	}
	defer c.Close()
	s.reader = c
	if err := s.checkIntegrity(ctx, c); err != nil {
		return nil, err
	}
	if _, err := s.checkVersion(ctx, c); err != nil {
		return nil, err
	}
	if _, err := s.checkColumns(ctx, c); err != nil {
		return nil, err
	}
	if have, err := columnsOf(ctx, c, Backends.Name); err != nil || len(have) == 0 {
		if err == nil {
			err = fmt.Errorf("cannot read %s: %w: the table \"backends\" is missing: create the table with edgeproxy serve or sql/create_routing_db.sql", path, ErrShape)
		}
		return nil, err
	}
	return s.Read(ctx)
}
