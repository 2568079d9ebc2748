package api

import (
	"errors"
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

// canStopServing reports whether the patch can make a serving backend stop taking new connections.
func (p Patch) canStopServing() bool {
	return p.App != nil || p.Addr != nil || p.IP != nil || p.Port != nil || p.POP != nil || p.PHP != nil ||
		p.Healthy != nil || p.Deleted != nil || p.Draining != nil || p.HealthCheck != nil || p.TLSName != nil || p.Trust != nil
}

// withRequestField returns err. If err is about a column of the address, it names the field that
// the request has instead: Addr, IP or Port. isNew is true if the patch creates a backend.
func (p Patch) withRequestField(err error, isNew bool) error {
	fe, ok := errors.AsType[*mesh.FieldError](err)
	if !ok || fe.Field != "wg_ip" && fe.Field != "ip" && fe.Field != "port" {
		return err
	}
	switch {
	case p.Addr != nil:
		return &mesh.FieldError{Field: "addr", Message: fe.Message}
	case fe.Field == "port" || fe.Field == "ip": // from the request or the existing row
		return fe
	case p.IP == nil && p.Port == nil && isNew:
		return &mesh.FieldError{Field: "addr", Message: "is missing; give the backend's address as ip:port, such as 10.50.1.1:8080, or in the fields ip and port"}
	case p.IP == nil && isNew:
		return &mesh.FieldError{Field: "ip", Message: "is missing; give the backend's IP address, such as 10.50.1.1"}
	}
	return &mesh.FieldError{Field: "ip", Message: fe.Message}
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
