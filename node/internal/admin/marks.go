package admin

import (
	"context"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/node/internal/tables/defaultapps"
)

// marks returns the keeper of the marks for commands.
func (a *Admin) marks() defaultapps.Keeper {
	return defaultapps.Keeper{Unsynced: a.cfg.Unsynced, Current: a.router.Snapshot()}
}

// write is Database.Write for a change of the backend or service with this name. keep is the method of marks for that.
func (a *Admin) write(ctx context.Context, keep func(*sqlite.Tx, string, func() error) error, name string, fn func(tx *sqlite.Tx) error) error {
	if a.cfg.NoMarks {
		return a.db.Write(ctx, fn)
	}
	return a.db.Write(ctx, func(tx *sqlite.Tx) error {
		return keep(tx, name, func() error { return fn(tx) })
	})
}
