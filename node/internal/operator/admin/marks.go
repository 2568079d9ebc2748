package admin

import (
	"context"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/node/internal/rows/defaultapps"
)

// write is Database.Write with the marks of package defaultapps.
func (a *Admin) write(ctx context.Context, fn func(tx *sqlite.Tx) error) error {
	if a.cfg.NoMarks {
		return a.db.Write(ctx, fn)
	}
	return a.db.Write(ctx, func(tx *sqlite.Tx) error {
		return defaultapps.Keep(tx, func() error { return fn(tx) })
	})
}

// writeOneBackend is write for a change of one backend.
func (a *Admin) writeOneBackend(ctx context.Context, id string, fn func(tx *sqlite.Tx) error) error {
	if a.cfg.NoMarks {
		return a.db.Write(ctx, fn)
	}
	return a.db.Write(ctx, func(tx *sqlite.Tx) error {
		return defaultapps.KeepForBackend(tx, id, func() error { return fn(tx) })
	})
}
