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

// markKeeper is the method of marks for a change of one backend, or of one service.
type markKeeper func(tx *sqlite.Tx, name string, change func() error) error

// write is Database.Write for a change of the backend or service with this name.
func (a *Admin) write(ctx context.Context, keep markKeeper, name string, fn func(tx *sqlite.Tx) error) error {
	return a.db.Write(ctx, func(tx *sqlite.Tx) error { return a.withMarks(tx, keep, name, fn) })
}

// withMarks runs a change of tx, and writes its marks.
func (a *Admin) withMarks(tx *sqlite.Tx, keep markKeeper, name string, fn func(tx *sqlite.Tx) error) error {
	if a.cfg.NoMarks {
		return fn(tx)
	}
	return keep(tx, name, func() error { return fn(tx) })
}
