package sqlite

import (
	"context"
	"fmt"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// The table options is read in two parts. The options of a backend are read with its other rows, so that a change of one
// does not make a POP read the options of all services.
var (
	optionsOfBackends = Options.where(isOptionOfBackend)
	otherOptions      = Options.where("(" + isOptionOfBackend + ") IS NOT TRUE")
)

// An id may be stored as a blob. In ASCII, '0' is the next character after '/'.
const isOptionOfBackend = "CAST(id AS TEXT) >= 'backends/' AND CAST(id AS TEXT) < 'backends0'"

func (t Table) where(condition string) Table {
	t.part = " WHERE " + condition
	return t
}

// backendOfOption returns the backend that a row of options belongs to, or false if it has none.
func backendOfOption(id string) (backend string, ok bool) {
	_, backend, _ = schema.CutOptionID(id)
	return backend, strings.HasPrefix(id, Backends.Name+"/")
}

// eachOptionOfBackends calls add for the rows of options that belong to the backends with these ids.
func (r rowReader) eachOptionOfBackends(ctx context.Context, ids []string, add func(row []any)) error {
	const condition = " WHERE id >= ?1 AND id < ?2 OR id >= CAST(?1 AS BLOB) AND id < CAST(?2 AS BLOB)"
	for _, id := range ids {
		addOwn := func(row []any) {
			if optionsOfBackends.backendOf(row) == id { // the range also has the options of ID/MORE
				add(row)
			}
		}
		prefix := Backends.Name + "/" + id
		if err := r.eachRow(ctx, Options, addOwn, condition, prefix+"/", prefix+"0"); err != nil {
			return err
		}
	}
	return nil
}

// backendOf returns the id of the backend that a row belongs to, if isOfBackends is true.
func (t Table) backendOf(row []any) any {
	if t.Name != Options.Name {
		return row[0]
	}
	backend, _ := backendOfOption(fmt.Sprintf("%s", row[0]))
	return backend
}
