package api

import (
	"maps"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// Columns returns the columns of the tables backends and backend_options that the patch sets. The
// error is a *mesh.FieldError.
func (p Patch) Columns() (backend, options map[string]any, err error) {
	values := schema.Given(p)
	backend, options = mesh.Tables.Get("backends").Changes(values), mesh.Tables.Get("backend_options").Changes(values)
	if p.Addr != nil {
		host, port, err := mesh.SplitEndpoint(*p.Addr)
		if err != nil {
			return nil, nil, &mesh.FieldError{Field: "addr", Message: err.Error()}
		}
		if p.IP != nil || p.Port != nil {
			return nil, nil, &mesh.FieldError{Field: "addr", Message: "the backend's address is given twice: give addr, or ip and port, not both"}
		}
		backend["wg_ip"], backend["port"] = host, port
	}
	return backend, options, nil
}

// NewBackend returns the columns of a new backend: those in set and options, and the documented
// defaults for all others. The hard limit is NULL, so that the service's applies also if it is set
// later. So is a soft limit that the service defines. The result contains all options, because the
// new row may replace a deleted one with the same ID, whose options must not apply.
func NewBackend(set, options map[string]any, service mesh.Service) (columns, optionColumns map[string]any) {
	columns, optionColumns = map[string]any{}, map[string]any{}
	for _, c := range mesh.Tables.Get("backends").Columns[1:] {
		if c.New != nil {
			columns[c.Name] = c.New
		}
	}
	for _, c := range mesh.Tables.Get("backend_options").Columns[1:] {
		optionColumns[c.Name] = c.New
	}
	if service.SoftLimit > 0 {
		columns["soft_limit"] = nil
	}
	columns["hard_limit"] = nil
	maps.Copy(columns, set)
	maps.Copy(optionColumns, options)
	return columns, optionColumns
}
