package sqlite

import "database/sql"

const selectApps = "SELECT DISTINCT CAST(coalesce(app, '') AS TEXT) FROM backends WHERE coalesce(deleted, 0) = 0 AND "

// BackendApps returns the apps of the backends that are not deleted, without the backend with the id except.
func (tx *Tx) BackendApps(except string) ([]string, error) {
	return tx.texts(selectApps+"id IS NOT ?", except)
}

// AppOfBackend returns a list with the app of a backend. It is empty if the backend is missing or deleted.
func (tx *Tx) AppOfBackend(id string) ([]string, error) { return tx.texts(selectApps+"id = ?", id) }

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
