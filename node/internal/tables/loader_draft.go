package tables

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Source is one state of the routing database.
type Source interface {
	Rows(t sqlite.Table) ([][]any, error)
}

// Draft has the tables that operators write, in memory. It takes writes like a transaction, and shows the
// snapshot that they would lead to.
type Draft struct{ tables map[string]map[any][]any }

// NewDraft returns a draft with the rows of a source.
func NewDraft(from Source) (*Draft, error) {
	d := &Draft{map[string]map[any][]any{}}
	for _, t := range []sqlite.Table{sqlite.Backends, sqlite.BackendOptions, sqlite.BackendPops, sqlite.Registrations,
		sqlite.Services, sqlite.ServiceCerts, sqlite.ServiceOptions, sqlite.Options, sqlite.ClientRules, sqlite.DNSRecords, sqlite.DefaultApps} {
		rows, err := from.Rows(t)
		if err != nil {
			return nil, err
		}
		d.tables[t.Name] = make(map[any][]any, len(rows))
		for i, row := range rows {
			if id, isText := row[0].(string); isText {
				d.tables[t.Name][id] = row
			} else {
				d.tables[t.Name][i] = row // no write can name it
			}
		}
	}
	return d, nil
}

// Put is sqlite.Tx.Put. It ignores tables that the draft lacks.
func (d *Draft) Put(t sqlite.Table, id string, set map[string]any) error {
	if rows := d.tables[t.Name]; rows != nil {
		rows[id] = t.Changed(rows[id], id, set)
	}
	return nil
}

// Delete is sqlite.Tx.Delete.
func (d *Draft) Delete(t sqlite.Table, id string) (found bool, err error) {
	_, found = d.tables[t.Name][id]
	delete(d.tables[t.Name], id)
	return found, nil
}

// Keys is sqlite.Tx.Keys.
func (d *Draft) Keys(t sqlite.Table, prefix string) (keys []string, err error) {
	for key := range d.tables[t.Name] {
		if id, isText := key.(string); isText && strings.HasPrefix(id, prefix) {
			keys = append(keys, id)
		}
	}
	return keys, nil
}

// Rows is sqlite.Tx.Rows.
func (d *Draft) Rows(t sqlite.Table) ([][]any, error) {
	return slices.Collect(maps.Values(d.tables[t.Name])), nil
}

// Snapshot returns the services, backends, client rules and DNS records of the draft, for the POP of the current snapshot.
func (d *Draft) Snapshot(current *mesh.Snapshot) *mesh.Snapshot {
	of := func(t sqlite.Table) [][]any {
		return slices.SortedFunc(maps.Values(d.tables[t.Name]), func(a, b []any) int {
			x, _ := a[0].(string)
			y, _ := b[0].(string)
			return cmp.Compare(x, y)
		})
	}
	return current.WithRows(mesh.Rows{
		Backends: of(sqlite.Backends), Options: of(sqlite.BackendOptions), Pops: of(sqlite.BackendPops), Registrations: of(sqlite.Registrations),
		Services: of(sqlite.Services), ServiceCerts: of(sqlite.ServiceCerts), ServiceOpts: of(sqlite.ServiceOptions), NamedOptions: of(sqlite.Options),
		ClientRules: of(sqlite.ClientRules), DNSRecords: of(sqlite.DNSRecords), DefaultApps: of(sqlite.DefaultApps),
	}, nil)
}
