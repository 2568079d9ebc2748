package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/installation"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// RestoreOptions are the flags of "edgeproxy restore".
type RestoreOptions struct {
	AsWritten bool // the rows of the backup count as written now
	Prune     bool // with AsWritten: the rows that the backup lacks are removed
}

// Restored is the result of a restore.
type Restored struct {
	Backends    mesh.Backends // the valid ones of the backup
	HasPeers    bool          // the POP knows another one
	IsReplaced  bool          // the database was missing or damaged, or no POP had used it
	HasChanged  bool          // a row is different now
	IsAsWritten bool          // the backup's rows count as written now
	IsUndoable  bool          // the restore has made a change that the history shows
}

// RestoreBackup restores the file from into the database db, on which a daemon may run.
//
// An intact database gives up none of its records: it merges those of the backup. A POP without peers then returns to the
// backup's rows by an ordinary change. Any other file is replaced.
func RestoreBackup(ctx context.Context, db, from string, opts RestoreOptions) (r Restored, err error) {
	img, err := sqlite.Inspect(ctx, from)
	if err != nil {
		return r, restoreError(from, err)
	}
	r = Restored{Backends: tables.BackendsOf(img), HasPeers: mayHavePeers(db)}
	job := restoreJob{name: db, db: db, opts: opts}
	if real, err := filepath.EvalSymlinks(db); err == nil {
		job.db = real
	}
	for _, file := range []string{job.db, job.name + ".lock"} {
		if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) {
			defer disk.InheritOwner(file)
		}
	}
	if job.dir, err = os.MkdirTemp(filepath.Dir(job.db), ".edgeproxy-restore-*"); err != nil {
		return r, fmt.Errorf("cannot restore %s: %w", job.db, err)
	}
	defer os.RemoveAll(job.dir)
	job.backup = filepath.Join(job.dir, "copy.db")
	if err := sqlite.Copy(ctx, from, job.backup); err != nil {
		return r, restoreError(from, err)
	}
	held, err := installation.AcquireLock(job.name)
	job.hasDaemon = errors.Is(err, installation.ErrLocked)
	if err != nil && !job.hasDaemon {
		return r, err
	}
	if !job.hasDaemon {
		defer held.Release()
	}
	switch isIntact, err := job.isIntact(ctx); {
	case err != nil:
		return r, err
	case isIntact:
		job.opts.AsWritten = opts.AsWritten || !sqlite.IsReplica(ctx, job.backup) // the rows of a file made by hand have no timestamps
		r.IsAsWritten = job.opts.AsWritten
		hasMerged, hasWritten, err := job.merge(ctx, r.HasPeers)
		r.HasChanged, r.IsUndoable = hasMerged || hasWritten, hasWritten
		return r, err
	case opts.Prune && r.HasPeers:
		return r, fmt.Errorf("nothing was restored: %s is missing or damaged, so it cannot tell which rows the mesh has\n"+
			"restore without flags, let the POP get the rows of the others, and then repeat this command", db)
	}
	r.IsReplaced, r.IsAsWritten, r.HasChanged = true, opts.AsWritten, true
	return r, job.replace(ctx)
}

// mayHavePeers reports whether the POP of a database knows another one, however long that has been silent. The return of a
// POP that only seems alone would reach that peer later, and revert its changes too.
func mayHavePeers(db string) bool {
	known, err := peers.Open(db+".peers", disk.WriteJSON)
	return err != nil || len(known.List())+len(known.Lost()) > 0
}

// restoreJob has the files of one restore.
type restoreJob struct {
	name      string // of the database as it was given; a daemon locks that name, not the target of a link
	db        string // the database itself, not a link to it
	dir       string // for temporary files
	backup    string // a copy in dir
	hasDaemon bool
	opts      RestoreOptions
}

// isIntact reports whether the database has records, and is not damaged. It returns an error if it cannot tell.
func (j restoreJob) isIntact(ctx context.Context) (bool, error) {
	_, err := sqlite.Inspect(ctx, j.db)
	for _, unusable := range []error{sqlite.ErrVanished, sqlite.ErrDamaged, sqlite.ErrShape} {
		if errors.Is(err, unusable) {
			return false, nil
		}
	}
	return err == nil && sqlite.IsReplica(ctx, j.db), err
}

// merge restores into an intact database. It reports whether the backup's records have changed a row, and whether
// a change of this POP has.
func (j restoreJob) merge(ctx context.Context, hasPeers bool) (hasMerged, hasWritten bool, err error) {
	how := sqlite.RowRestore{AsWritten: j.opts.AsWritten, Prune: j.opts.Prune}
	if !j.opts.AsWritten {
		hasMerged, err = sqlite.MergeBackup(ctx, j.db, j.backup, j.dir)
		if err != nil || hasPeers {
			return hasMerged, false, err
		}
		how.Prune = true
	}
	hasWritten, err = sqlite.RestoreRows(ctx, j.db, j.backup, how)
	return hasMerged, hasWritten, err
}

// replace puts the backup in the place of the database. With AsWritten the backup loses its records, like a file that no
// edgeproxy has written.
func (j restoreJob) replace(ctx context.Context) error {
	if j.opts.AsWritten {
		if err := sqlite.Strip(ctx, j.backup); err != nil {
			return err
		}
	}
	if err := sqlite.KeepPOPKeys(ctx, j.backup, j.name); err != nil {
		return err
	}
	if err := sqlite.KeepAccess(ctx, j.backup, j.name, j.opts.AsWritten); err != nil {
		return err
	}
	if j.hasDaemon {
		if err := j.writeForDaemon(ctx); err != nil {
			return fmt.Errorf("%w\nthe POP still runs on that database: stop it, and repeat this command", err)
		}
		return nil
	}
	// SQLite would apply the log of the old database to the new file.
	for _, left := range []string{j.db + "-wal", j.db + "-shm"} {
		if err := os.Remove(left); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot restore %s: cannot remove the write-ahead log of the old database: %w", j.db, err)
		}
	}
	if err := copyPermissions(j.backup, j.db); err != nil {
		return fmt.Errorf("cannot restore %s: %w", j.db, err)
	}
	if err := disk.MoveFile(j.backup, j.db); err != nil {
		return fmt.Errorf("cannot restore the database: %w", err)
	}
	return nil
}

// writeForDaemon writes the backup into a damaged database. It fails if too little of that file is left.
func (j restoreJob) writeForDaemon(ctx context.Context) error {
	if sqlite.IsReplica(ctx, j.backup) {
		return sqlite.Overwrite(ctx, j.db, j.backup)
	}
	_, err := sqlite.RestoreRows(ctx, j.db, j.backup, sqlite.RowRestore{AsWritten: true, Prune: j.opts.Prune})
	return err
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
	case errors.Is(err, sqlite.ErrFull):
		return fmt.Errorf("cannot restore from %s: %w: free space for some copies of it beside the database; nothing was changed", from, sqlite.ErrFull)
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
