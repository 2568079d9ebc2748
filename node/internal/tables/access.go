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

// ServiceReader is ReadAccess for the services and marks of some apps, with the client rules of Current.
type ServiceReader struct {
	Tx      *sqlite.Tx
	Current *mesh.Snapshot

	isRead map[string]bool // by app
	rows   mesh.Rows
	last   *mesh.Snapshot // of rows
}

// Read returns a snapshot with these apps, and those of earlier calls.
func (r *ServiceReader) Read(apps ...string) (*mesh.Snapshot, error) {
	if r.isRead == nil {
		r.isRead = map[string]bool{}
	}
	for _, app := range apps {
		if r.isRead[app] {
			continue
		}
		r.isRead[app], r.last = true, nil
		if err := r.add(app); err != nil {
			return nil, err
		}
	}
	if r.last == nil {
		r.last = r.Current.WithRows(r.rows, nil)
		r.last.Backends, r.last.ClientRules = r.Current.Backends, r.Current.ClientRules
	}
	return r.last, nil
}

// add reads an app's service with its options, and its mark closed.
func (r *ServiceReader) add(app string) error {
	service, found, err := r.Tx.Get(sqlite.Services, app)
	if err != nil {
		return err
	}
	if found {
		r.rows.Services = append(r.rows.Services, service)
	}
	mark, found, err := r.Tx.Get(sqlite.DefaultApps, mesh.MarkClosed+app)
	if err != nil {
		return err
	}
	if found {
		r.rows.DefaultApps = append(r.rows.DefaultApps, mark)
	}
	options, err := r.Tx.RowsWithPrefix(sqlite.Options, schema.OptionID(sqlite.Services.Name, app, ""))
	r.rows.NamedOptions = append(r.rows.NamedOptions, options...)
	return err
}
