package sqlite

import (
	"database/sql"

	"github.com/edgeproxy/edgeproxy/mesh"
)

const selectApps = "SELECT DISTINCT CAST(coalesce(app, '') AS TEXT) FROM backends WHERE coalesce(deleted, 0) = 0 AND "

// BackendApps returns the apps of the backends that are not deleted, without the backend with the id except.
func (tx *Tx) BackendApps(except string) ([]string, error) {
	return tx.texts(selectApps+"id IS NOT ?", except)
}

// AppOfBackend returns a list with the app of a backend. It is empty if the backend is missing or deleted.
func (tx *Tx) AppOfBackend(id string) ([]string, error) { return tx.texts(selectApps+"id = ?", id) }

// AppUse reports whether an app has a service or a backend other than except, and whether any app has the mark closed.
func (tx *Tx) AppUse(app, except string) (isUsed, isAnyClosed bool, err error) {
	const query = `SELECT EXISTS (SELECT 1 FROM services WHERE app = ?1) OR
			EXISTS (SELECT 1 FROM backends WHERE coalesce(app, '') = ?1 AND coalesce(deleted, 0) = 0 AND id IS NOT ?2),
		EXISTS (SELECT 1 FROM default_apps WHERE id >= ?3 AND id < ?3 || char(0x10ffff))`
	err = tx.run(func() error {
		_, err := tx.conn.queryRow(tx.ctx, []any{&isUsed, &isAnyClosed}, query, app, except, mesh.MarkClosed)
		return err
	})
	return isUsed, isAnyClosed, err
}

// texts returns the only column of a query.
func (tx *Tx) texts(query, arg string) (all []string, err error) {
	err = tx.run(func() error {
		return tx.conn.eachRow(tx.ctx, func(rows *sql.Rows) error {
			all = append(all, "")
			return rows.Scan(&all[len(all)-1])
		}, query, arg)
	})
	return all, err
}

// HasOtherBackend reports whether there is a backend that is not deleted, apart from the one with the id except.
func (tx *Tx) HasOtherBackend(except string) (bool, error) {
	apps, err := tx.texts(selectApps+"id IS NOT ? LIMIT 1", except)
	return len(apps) > 0, err
}
