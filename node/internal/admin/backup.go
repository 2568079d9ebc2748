package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// WriteBackup writes a consistent copy of a database to to. If this process has the database open, use
// WriteStoreBackup.
func WriteBackup(ctx context.Context, db string, to io.Writer) error {
	return writeCopy(db, to, func(path string) error { return sqlite.Copy(ctx, db, path) })
}

// WriteStoreBackup writes a consistent copy of an open database to to.
func WriteStoreBackup(ctx context.Context, store *sqlite.Store, to io.Writer) error {
	return writeCopy(store.Path(), to, func(path string) error { return store.Backup(ctx, path) })
}

// writeCopy lets makeCopy create a temporary file, and writes that file to to. It tries the directory of the database
// first. The others are for a disk that is full or read-only.
func writeCopy(db string, to io.Writer, makeCopy func(path string) error) (firstErr error) {
	for _, dir := range []string{filepath.Dir(db), os.TempDir(), "/dev/shm"} {
		copied, err := openCopyIn(dir, makeCopy)
		if err == nil {
			defer copied.Close()
			_, err = io.Copy(to, copied)
			return err
		}
		firstErr = cmp.Or(firstErr, err)
	}
	return firstErr
}

// openCopyIn returns the file that makeCopy has created in dir. Its name is removed already.
func openCopyIn(dir string, makeCopy func(path string) error) (*disk.File, error) {
	tmp, err := os.MkdirTemp(dir, ".edgeproxy-backup-*")
	if pe, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf("cannot create a temporary copy in the database's directory %s: %w", dir, pe.Err)
	}
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(tmp)
	copied := filepath.Join(tmp, "copy.db")
	if err := makeCopy(copied); err != nil {
		return nil, err
	}
	return disk.Open(copied)
}
