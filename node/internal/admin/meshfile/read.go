package meshfile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/admin/services"
)

// Rows is one state of the routing database.
type Rows interface {
	Rows(t sqlite.Table) ([][]any, error)
}

// cachedRows reads each table once. Its rows must not be changed.
type cachedRows struct {
	from   Rows
	tables map[string][][]any
}

func (c *cachedRows) Rows(t sqlite.Table) (rows [][]any, err error) {
	rows, done := c.tables[t.Name]
	if !done {
		rows, err = c.from.Rows(t)
		c.tables[t.Name] = rows
	}
	return rows, err
}

// state has the entries of each section.
type state map[*section][]*entry

// read returns the entries in the database, sorted by name. Client rules that end are not among them.
func read(db Rows) (state, error) {
	tables := map[string][][]any{}
	needed := []sqlite.Table{sqlite.Registrations}
	for _, s := range sections {
		for _, c := range s.settings {
			needed = append(needed, c.table)
		}
	}
	for _, t := range needed {
		if _, done := tables[t.Name]; !done {
			rows, err := db.Rows(t)
			if err != nil {
				return nil, err
			}
			tables[t.Name] = rows
		}
	}
	tables[sqlite.ClientRules.Name] = slices.DeleteFunc(slices.Clone(tables[sqlite.ClientRules.Name]), func(row []any) bool {
		rule, _ := mesh.ParseClientRule(row) // the valid columns
		return !rule.Until.IsZero()
	})
	all := state{}
	for _, s := range sections {
		all[s] = s.entries(tables)
	}
	return all, nil
}

// entries collects the values of each id from the rows of all tables.
func (s *section) entries(tables map[string][][]any) []*entry {
	byID := map[string]*entry{}
	entryOf := func(id string) *entry {
		if byID[id] == nil {
			byID[id] = &entry{name: id, id: id, values: s.unset()}
		}
		return byID[id]
	}
	for _, c := range s.settings {
		at := len(c.table.Columns) - 1
		if c.table.Name != sqlite.Options.Name {
			at = slices.Index(c.table.Columns, c.Name)
		}
		for _, row := range tables[c.table.Name] {
			if id := s.owner(&c, row); id != "" {
				e := entryOf(id)
				e.values[c.Key()], e.exists = c.normal(row[at]), e.exists || c.table.Name == s.table.Name
			}
		}
	}
	for _, row := range tables[sqlite.Options.Name] {
		table, id, option := schema.CutOptionID(fmt.Sprintf("%s", row[0])) // text or a blob
		if s == serviceSection && option == schema.Fence {
			continue // it has no effect
		}
		if _, isText := row[0].(string); table == s.table.Name && schema.Restricts(option) && (s.setting(option) == nil || !isText) {
			entryOf(id).unknown = append(entryOf(id).unknown, [2]string{option, fmt.Sprintf("%s", cmp.Or(row[1], any("")))})
		}
	}
	for _, row := range tables[sqlite.Registrations.Name] {
		if id, _ := row[0].(string); s == backendSection {
			entryOf(id).registered = true
		}
	}
	for _, e := range byID {
		if s.identify != nil {
			name, _ := s.identify(e.values) // an invalid row goes by its id
			e.name = cmp.Or(name, e.id)
		}
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b *entry) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.id, b.id)) })
}

// owner returns the id of the entry for which a row has the value of c, or "".
func (s *section) owner(c *setting, row []any) string {
	id, _ := row[0].(string)
	if c.table.Name != sqlite.Options.Name {
		return id
	}
	if table, key, option := schema.CutOptionID(id); table == s.table.Name && option == c.Name {
		return key
	}
	return ""
}

// unset returns the values of an entry that has no rows.
func (s *section) unset() values { return maps.Clone(s.unsetValues) }

// defaults returns the values of the keys that an entry may lack. They are those that the commands add write.
// byApp has the services.
func (s *section) defaults(given values, byApp map[string]mesh.Service) values {
	switch s {
	case serviceSection:
		implied := schema.Given(services.WithDefaults(servicePatch(given), mesh.Service{}, false)) // deriveRouted handles routes
		maps.DeleteFunc(implied, func(key string, _ any) bool { return given[key] != nil })
		for key, value := range implied {
			implied[key] = s.setting(key).normal(value)
		}
		return implied
	case backendSection:
		app, _ := given["app"].(string)
		columns, options := api.NewBackend(nil, nil, byApp[app])
		maps.Copy(columns, options)
		return columns
	}
	return nil
}

// servicePatch returns the valid values of a service as a patch.
func servicePatch(v values) (patch api.ServicePatch) {
	typed := map[string]any{}
	for _, c := range serviceSection.settings {
		if value := v[c.Key()]; value != nil && c.Key() != routesKey && c.Field.Check(value) == nil {
			typed[c.Key()] = c.shown(value)
		}
	}
	for _, form := range shortForms {
		if v[form.Name] != nil {
			typed[form.Name] = true
		}
	}
	schema.Fill(&patch, typed)
	return patch
}

// parseService returns the valid settings of a service, and the errors of its row in the table services.
func parseService(e *entry) (mesh.Service, error) {
	service, err := mesh.ParseService(serviceSection.row(e.name, e.values))
	for _, c := range serviceSection.settings {
		if c.table.Name != sqlite.Services.Name {
			_ = c.Field.Read(&service, e.values[c.Key()]) // Parse reports invalid values
		}
	}
	return service, err
}

// servicesOf returns the services of entries in the database, by app.
func servicesOf(entries []*entry) map[string]mesh.Service {
	byApp := map[string]mesh.Service{}
	for _, e := range entries {
		if e.exists {
			byApp[e.name], _ = parseService(e) // a POP uses the valid settings, too
		}
	}
	return byApp
}
