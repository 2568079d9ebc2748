package tables

import (
	"cmp"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// ReadAccess returns a snapshot with the services, marks and client rules of a transaction, and the backends of current.
func ReadAccess(tx *sqlite.Tx, current *mesh.Snapshot) (*mesh.Snapshot, error) {
	rows, err := readServices(tx)
	if err != nil {
		return nil, err
	}
	if rows.ClientRules, err = tx.Rows(sqlite.ClientRules); err != nil {
		return nil, err
	}
	snap := current.WithRows(rows, nil)
	snap.Backends, snap.Left = current.Backends, current.Left
	return snap, nil
}

// ReadWithBackends returns a snapshot with the services and marks of a transaction, and the client rules and backends of
// current. It reads some backends anew, with what they inherit from their services. They keep their resolved addresses.
func ReadWithBackends(tx *sqlite.Tx, current *mesh.Snapshot, backends ...*mesh.Backend) (*mesh.Snapshot, error) {
	rows, err := readServices(tx)
	if err != nil {
		return nil, err
	}
	for b := range mesh.CollapsedBackends(slices.Values(backends)) {
		for into, table := range map[*[][]any]sqlite.Table{&rows.Backends: sqlite.Backends, &rows.Options: sqlite.BackendOptions, &rows.Pops: sqlite.BackendPops} {
			row, found, err := tx.Get(table, b.ID)
			if err != nil {
				return nil, err
			}
			if found {
				*into = append(*into, row)
			}
		}
	}
	snap, changes := current.WithRows(rows, nil), map[string]*mesh.Backend{}
	for _, old := range backends {
		if read, ok := snap.Backend(cmp.Or(old.Row, old.ID)); ok {
			b := *read
			b.ID, b.Row, b.Addr = old.ID, old.Row, old.Addr
			changes[b.ID] = &b
		}
	}
	snap.Backends, snap.ClientRules = current.Backends.With(changes), current.ClientRules
	snap.Left = slices.DeleteFunc(slices.Clone(current.Left), func(b mesh.Backend) bool { return changes[b.ID] != nil })
	return snap, nil
}

// readServices returns the rows of the services, with their options and the marks.
func readServices(tx *sqlite.Tx) (rows mesh.Rows, err error) {
	if rows.NamedOptions, err = tx.RowsWithPrefix(sqlite.Options, sqlite.Services.Name+"/"); err != nil {
		return rows, err
	}
	if rows.Services, err = tx.Rows(sqlite.Services); err != nil {
		return rows, err
	}
	rows.DefaultApps, err = tx.Rows(sqlite.DefaultApps)
	return rows, err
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
