package sqlite

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// Backup writes a consistent copy of the database to a new file and syncs it to disk. The
// file must not exist yet. Restoring it starts a new epoch.
func (s *Store) Backup(ctx context.Context, path string) error {
	from, err := s.newReader(ctx)
	if err != nil {
		return err
	}
	return errors.Join(s.writeBackup(ctx, from, path), from.Close())
}

// writeBackup is Backup through the connection from.
func (s *Store) writeBackup(ctx context.Context, from *conn, path string) (err error) {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("cannot back up %s: %s already exists: %w: name another file", s.path, path, fs.ErrExist)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot back up %s: %w", s.path, err)
	}
	if err := checkPath(path); err != nil {
		return err
	}
	// Written under another name until it is complete.
	part := path + ".part"
	if err := removeIfExists(part); err != nil {
		return fmt.Errorf("cannot back up %s: %w", s.path, err)
	}
	defer func() { err = errors.Join(err, removeIfExists(part)) }()
	disk.CreatePrivate(part)
	if _, err := from.ExecContext(ctx, "VACUUM INTO ?", part); err != nil {
		return s.explain("back up", err)
	}
	if err := detach(ctx, part, s.busyTimeout); err != nil {
		return fmt.Errorf("cannot back up %s to %s: %w", s.path, path, err)
	}
	for _, sync := range []string{part, filepath.Dir(path)} {
		if err := syncFile(sync); err != nil {
			return fmt.Errorf("cannot back up %s to %s: %w", s.path, path, err)
		}
		if sync == part {
			if err := os.Link(part, path); err != nil { // unlike a rename, it does not replace an existing file
				return fmt.Errorf("cannot back up %s: %w", s.path, err)
			}
		}
	}
	return nil
}

// detach marks the file as a copy, so that it is not taken for the original, and removes
// the telemetry, which describes the moment of the backup.
func detach(ctx context.Context, path string, busy time.Duration) error {
	c, err := connect(ctx, path, "rw", busy)
	if err != nil {
		return err
	}
	k, err := readControl(ctx, c)
	if err == nil && k.found {
		if _, err = c.ExecContext(ctx, "UPDATE crdt_control SET nonce = ''"); err == nil && k.allCaptured {
			_, err = c.ExecContext(ctx, fmt.Sprintf("PRAGMA application_id = %d", fileMark("")))
		}
	}
	if err == nil {
		err = clearTelemetry(ctx, c)
	}
	return errors.Join(err, c.Close())
}

// syncFile syncs a file or directory to disk.
func syncFile(path string) error {
	f, err := disk.OpenEvenIfClaimed(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}
