package node

import (
	"context"
	"io"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/admin"
)

// Backup writes a consistent copy of a database file, which may be in use.
func Backup(ctx context.Context, db string, to io.Writer) error {
	return admin.WriteBackup(ctx, db, to)
}

// Restore replaces the database db by a copy of the file from, and returns its valid
// backends. A daemon may run on db. If asWritten is true, the copy loses everything
// except its rows, like a file that no edgeproxy has written. Its rows then count as newly
// written when a daemon opens it.
func Restore(ctx context.Context, db, from string, asWritten bool) (mesh.Backends, error) {
	return admin.RestoreBackup(ctx, db, from, asWritten)
}
