package tables

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// This file changes the rows of one backend, which are spread over several tables. Its
// functions run in the caller's transaction.
//
//	columns, options, err := tables.BackendWithDefaults(tx, columns, options) // if the backend is new
//	b, err := tables.ParseBackend(id, row, columns, options)              // the backend after the change
//	err = tables.PutBackend(tx, id, columns, options)
//	err = tables.DeleteBackend(tx, id)
//
// The caller checks who may change a backend, and to which address.

// CheckNewBackendID returns an error if people could not type the id of a new backend or distinguish it
// from another one. Rows with such ids, written by SQL, can still be changed and removed.
func CheckNewBackendID(id string) error {
	switch {
	case id != strings.TrimSpace(id):
		return &mesh.FieldError{Field: "id", Message: fmt.Sprintf("%.80q begins or ends with white space", id)}
	case strings.ContainsRune(id, utf8.RuneError):
		return &mesh.FieldError{Field: "id", Message: fmt.Sprintf("%.80q contains invalid UTF-8 or the replacement character U+FFFD", id)}
	}
	return nil
}

// BackendWithDefaults adds the defaults of a new backend to the columns that are set. They depend on
// the service of its app.
func BackendWithDefaults(tx *sqlite.Tx, columns, options map[string]any) (allColumns, allOptions map[string]any, err error) {
	app, _ := columns["app"].(string)
	row, found, err := tx.Get(sqlite.Services, app)
	if err != nil {
		return columns, options, err
	}
	var service mesh.Service
	if found {
		service, _ = mesh.ParseService(row) // the fields that are valid
	}
	allColumns, allOptions = api.NewBackend(columns, options, service)
	return allColumns, allOptions, nil
}

// ParseBackend returns the backend as it would be after the change, or an error if that is not valid.
// row is the current row in the table backends, or nil for a new one.
func ParseBackend(id string, row []any, columns, options map[string]any) (mesh.Backend, error) {
	b, err := mesh.ParseBackend(sqlite.Backends.Changed(row, id, columns))
	if err != nil {
		return b, err
	}
	if id == "." || id == ".." {
		return b, &mesh.FieldError{Field: "id", Message: `cannot be "." or "..", because it is used in URL paths of the API`}
	}
	return b, b.ApplyOptions(sqlite.BackendOptions.Changed(nil, id, options))
}

// PutBackend writes the given columns of a backend.
func PutBackend(tx *sqlite.Tx, id string, columns, options map[string]any) error {
	if err := tx.Put(sqlite.Backends, id, columns); err != nil || len(options) == 0 {
		return err
	}
	return tx.Put(sqlite.BackendOptions, id, options)
}

// CopyBackend adds a backend with all columns and options of another one. It returns api.ErrExists if the new ID is in use.
func CopyBackend(tx *sqlite.Tx, from, to string) error {
	_, exists, err := tx.Get(sqlite.Backends, to)
	if err != nil {
		return err
	}
	if exists {
		return api.Exists("backend", to)
	}
	if err := DeleteBackend(tx, to); err != nil { // what an earlier backend of that ID has left behind
		return err
	}
	for _, t := range []sqlite.Table{sqlite.Backends, sqlite.BackendOptions, sqlite.BackendPops} {
		if err := copyRow(tx, t, from, to); err != nil {
			return err
		}
	}
	ids, err := tx.Keys(sqlite.Options, schema.OptionID(sqlite.Backends.Name, from, ""))
	if err != nil {
		return err
	}
	for _, id := range ids {
		if _, of, option := schema.CutOptionID(id); of == from {
			if err := copyRow(tx, sqlite.Options, id, schema.OptionID(sqlite.Backends.Name, to, option)); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyRow copies a row, if it exists.
func copyRow(tx *sqlite.Tx, t sqlite.Table, from, to string) error {
	row, found, err := tx.Get(t, from)
	if err != nil || !found {
		return err
	}
	columns := map[string]any{}
	for i, name := range t.Columns[1:] {
		columns[name] = row[i+1]
	}
	return tx.Put(t, to, columns)
}

// MakeRoom deletes what would spoil a new static backend. A registration would make it expire. Over a row with
// deleted=1 it would be an update, which loses to a removal at another POP.
func MakeRoom(tx OptionWriter, id string) error {
	for _, t := range []sqlite.Table{sqlite.Registrations, sqlite.Backends} {
		if _, err := tx.Delete(t, id); err != nil {
			return err
		}
	}
	return nil
}

// DeleteBackend deletes all rows of a backend, with its registration if it has one.
func DeleteBackend(tx OptionWriter, id string) error {
	for _, t := range []sqlite.Table{sqlite.Registrations, sqlite.Backends, sqlite.BackendOptions} {
		if _, err := tx.Delete(t, id); err != nil {
			return err
		}
	}
	_, err := DeleteOptions(tx, sqlite.Backends, id)
	return err
}
