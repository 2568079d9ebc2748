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
	"syscall"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/installation"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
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
func openCopyIn(dir string, makeCopy func(path string) error) (*os.File, error) {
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
	return os.Open(copied)
}

// RestoreBackup replaces the database db by a copy of the file from, and returns its valid
// backends. A daemon may run on db. If asWritten is true, the copy loses everything
// except its rows, like a file that no edgeproxy has written. Its rows then count as newly
// written when a daemon opens it.
func RestoreBackup(ctx context.Context, db, from string, asWritten bool) (backends mesh.Backends, err error) {
	img, err := sqlite.Inspect(ctx, from)
	if err != nil {
		return mesh.Backends{}, restoreError(from, err)
	}
	backends = tables.BackendsOf(img)
	name := db // a daemon locks the name that it was given, not the target of a link
	if real, err := filepath.EvalSymlinks(db); err == nil {
		db = real // replace the target of the link, not the link
	}
	for _, file := range []string{db, name + ".lock"} {
		if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) {
			defer disk.InheritOwner(file)
		}
	}
	tmp, err := os.MkdirTemp(filepath.Dir(db), ".edgeproxy-restore-*")
	if err != nil {
		return mesh.Backends{}, fmt.Errorf("cannot restore %s: %w", db, err)
	}
	defer os.RemoveAll(tmp)
	copied := filepath.Join(tmp, "copy.db")
	if err := sqlite.Copy(ctx, from, copied); err != nil {
		return mesh.Backends{}, restoreError(from, err)
	}
	if asWritten {
		if err := sqlite.Strip(ctx, copied); err != nil {
			return mesh.Backends{}, err
		}
	}
	if err := sqlite.KeepPOPKeys(ctx, copied, name); err != nil {
		return mesh.Backends{}, err
	}
	if err := sqlite.KeepAccess(ctx, copied, name, asWritten); err != nil {
		return mesh.Backends{}, err
	}
	held, err := installation.AcquireLock(name)
	if errors.Is(err, installation.ErrLocked) {
		return backends, sqlite.Restore(ctx, db, copied, asWritten)
	}
	if err != nil {
		return mesh.Backends{}, err
	}
	defer held.Release()
	if asWritten && sqlite.IsReplica(ctx, db) { // so that the history has the changes of the restore
		return backends, sqlite.Restore(ctx, db, copied, true)
	}
	// SQLite would apply the log of the old database to the new file.
	for _, left := range []string{db + "-wal", db + "-shm"} {
		if err := os.Remove(left); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return mesh.Backends{}, fmt.Errorf("cannot restore %s: cannot remove the write-ahead log of the old database: %w", db, err)
		}
	}
	if err := copyPermissions(copied, db); err != nil {
		return mesh.Backends{}, fmt.Errorf("cannot restore %s: %w", db, err)
	}
	if err := disk.MoveFile(copied, db); err != nil {
		return mesh.Backends{}, fmt.Errorf("cannot restore the database: %w", err)
	}
	return backends, nil
}

// restoreError adapts an error of the store to a backup. The store advises how to repair
// the database, but here the solution is another backup.
func restoreError(from string, err error) error {
	const another = `give a file written by "edgeproxy backup"`
	info, missing := os.Stat(from)
	switch {
	case errors.Is(missing, fs.ErrNotExist):
		return fmt.Errorf("cannot restore from %s: there is no such file: %s", from, another)
	case missing == nil && !info.Mode().IsRegular():
		return fmt.Errorf("cannot restore from %s: not a regular file: %s", from, another)
	case errors.Is(err, sqlite.ErrDamaged):
		return fmt.Errorf("cannot restore from %s: %w: %s", from, sqlite.ErrDamaged, another)
	}
	return err
}

// copyPermissions gives a file the mode of another one. As root it also copies the owner,
// because the edgeproxy that has to write the file may run as another user.
func copyPermissions(path, of string) error {
	fi, err := os.Stat(of)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
		if err := os.Chown(path, int(st.Uid), int(st.Gid)); err != nil {
			return err
		}
	}
	return os.Chmod(path, fi.Mode().Perm())
}
