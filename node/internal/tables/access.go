package tables

import (
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// ReadAccess returns a snapshot with the services, marks and client rules of a transaction, and the backends of current.
func ReadAccess(tx *sqlite.Tx, current *mesh.Snapshot) (_ *mesh.Snapshot, err error) {
	var rows mesh.Rows
	if rows.NamedOptions, err = tx.RowsWithPrefix(sqlite.Options, sqlite.Services.Name+"/"); err != nil {
		return nil, err
	}
	for into, table := range map[*[][]any]sqlite.Table{&rows.Services: sqlite.Services, &rows.DefaultApps: sqlite.DefaultApps, &rows.ClientRules: sqlite.ClientRules} {
		if *into, err = tx.Rows(table); err != nil {
			return nil, err
		}
	}
	snap := current.WithRows(rows, nil)
	snap.Backends = current.Backends
	return snap, nil
}

// ReadServices is ReadAccess with only the services and marks of some apps, and with the client rules of current.
func ReadServices(tx *sqlite.Tx, current *mesh.Snapshot, apps ...string) (*mesh.Snapshot, error) {
	var rows mesh.Rows
	for _, app := range apps {
		if err := addService(tx, &rows, app); err != nil {
			return nil, err
		}
	}
	snap := current.WithRows(rows, nil)
	snap.Backends, snap.ClientRules = current.Backends, current.ClientRules
	return snap, nil
}

// addService adds an app's service with its options, and its mark closed, to rows.
func addService(tx *sqlite.Tx, rows *mesh.Rows, app string) error {
	service, found, err := tx.Get(sqlite.Services, app)
	if err != nil {
		return err
	}
	if found {
		rows.Services = append(rows.Services, service)
	}
	mark, found, err := tx.Get(sqlite.DefaultApps, mesh.MarkClosed+app)
	if err != nil {
		return err
	}
	if found {
		rows.DefaultApps = append(rows.DefaultApps, mark)
	}
	options, err := tx.RowsWithPrefix(sqlite.Options, schema.OptionID(sqlite.Services.Name, app, ""))
	rows.NamedOptions = append(rows.NamedOptions, options...)
	return err
}
