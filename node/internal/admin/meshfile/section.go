// Package meshfile reads and writes the mesh file: the services, static backends, lasting client rules, DNS
// records and default apps of a mesh as YAML.
//
//	text, err := meshfile.Export(rows)
//	file := meshfile.Parse(text)
//	plan, err := file.Plan(tx, cfg) // in a transaction
//	err = plan.Write(tx)
//
// The keys of an entry follow from the declarations in mesh.Tables, so a new column or option needs no change here.
// Each has the name of its flag, and that of the API. An entry describes its whole row: a key that it lacks is derived
// or has its default. The results of Export and ExportShort have no differences from the rows that they were made from.
package meshfile

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
)

// section is a top-level key of the file. It has the name of its table.
type section struct {
	table       sqlite.Table
	settings    []setting
	exportOrder []setting           // the short forms, and then the settings
	byName      map[string]*setting // by key, and by the names of the column and the flag
	unsetValues values              // see unset

	// identify is set for a section that is a list. It gives the values their usual spelling, and returns the name
	// of the entry. The other sections are mappings from the primary key.
	identify func(values) (name string, err error)
}

var (
	serviceSection = newSection(sqlite.Services, nil)
	backendSection = newSection(sqlite.Backends, nil)
	ruleSection    = newSection(sqlite.ClientRules, identifyRule, "until_ms", "author", "created_ms")
	recordSection  = newSection(sqlite.DNSRecords, identifyRecord)

	sections = []*section{serviceSection, backendSection, ruleSection, recordSection}
)

// shortForms are the keys of services that stand for several options, and are not stored. services.WithDefaults expands them.
var shortForms = []setting{newShortForm("website"), newShortForm(statelessKey)}

const statelessKey = "stateless"

func newShortForm(name string) setting {
	return setting{Name: name, Field: mesh.Tables.Get(sqlite.Services.Name).Option("buffer").Field, sparse: true} // any switch
}

// disabledKey is the opposite of the column healthy.
const disabledKey = "disabled"

// newSection returns the section with the columns and options of a table and of the tables that extend it.
func newSection(table sqlite.Table, identify func(values) (string, error), without ...string) *section {
	s := &section{table: table, identify: identify, byName: map[string]*setting{}, unsetValues: values{}}
	for _, t := range mesh.Tables {
		if t.Name != table.Name && (t.Extends != table.Name || t.ByPOPs) {
			continue
		}
		for _, c := range t.Columns[1:] {
			if !slices.Contains(without, c.Name) {
				s.settings = append(s.settings, setting{c, sqlite.Table{Name: t.Name, Columns: t.Names()}, t.Sparse})
			}
		}
	}
	for _, c := range mesh.Tables.Get(table.Name).Options {
		s.settings = append(s.settings, setting{c, sqlite.Options, !slices.Contains(dispatch.Switches, c.Name)})
	}
	for i, c := range slices.Backward(s.settings) {
		s.byName[c.Name], s.byName[c.Key()], s.byName[c.flagKey()] = &s.settings[i], &s.settings[i], &s.settings[i]
		if value := c.normal(nil); value != nil {
			s.unsetValues[c.Key()] = value
		}
	}
	s.exportOrder = slices.Concat(shortForms, s.settings)
	return s
}

// setting returns the setting with this key or column name, or nil.
func (s *section) setting(name string) *setting { return s.byName[name] }

// filled returns the given values with the defaults of the other keys.
func (s *section) filled(given values) values { return given.withDefaults(s.defaults(given, nil)) }

// allKeys returns a value or nil for each setting, so that no default applies.
func (s *section) allKeys(v values) values {
	all := values{}
	for _, c := range s.settings {
		all[c.Key()] = v[c.Key()]
	}
	return all
}

// differing returns the values that are not the default. A setting that v lacks counts as nil.
func (s *section) differing(v, defaults values) values {
	all := values{}
	for i := range s.settings {
		if key := s.settings[i].Key(); v[key] != defaults[key] {
			all[key] = v[key]
		}
	}
	return all
}

// row returns an entry's row in the table of the section.
func (s *section) row(id string, v values) []any {
	row := append(make([]any, 0, len(s.table.Columns)), id)
	for _, name := range s.table.Columns[1:] {
		var value any
		if c := s.setting(name); c != nil {
			value = v[c.Key()]
		}
		row = append(row, value)
	}
	return row
}

// setting is a key of an entry, with the table that stores it.
type setting struct {
	schema.Column
	table  sqlite.Table
	sparse bool // the column's Unset is stored as NULL
}

// normal returns a value from the file or the database in the form in which it is compared and stored.
func (c *setting) normal(value any) any {
	if blob, ok := value.([]byte); ok {
		value = string(blob)
	}
	if list := c.routesIn(value); list != nil {
		return list.String()
	}
	if text, ok := value.(string); ok && c.Name == "http" { // true, on and 1.1 are the same
		if version, err := mesh.ParseHTTPVersion(text); err == nil {
			value = string(version)
		}
	}
	if text, ok := value.(string); ok && c.Name == "pop" {
		value, _ = mesh.ParseReach(text) // an invalid value stays as it is
	}
	if text, ok := value.(string); ok && c.Field.Kind != schema.Text {
		if on, ok := onOffWords[text]; ok && c.Field.Kind == schema.Bool {
			value = on
		} else if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			value = n
		}
	}
	if value = c.Stored(value, c.sparse); value != nil && value != "" {
		return value
	}
	if c.New == "" || c.New != nil && c.Default == fmt.Sprint(c.New) { // NULL means the same
		return c.New
	}
	return nil
}

var onOffWords = map[string]bool{
	"1": true, "true": true, "True": true, "TRUE": true, "yes": true, "on": true,
	"0": false, "false": false, "False": false, "FALSE": false, "no": false, "off": false,
}

// values are the settings of an entry by key, in their normal form. A key that has nil is null in the file.
type values map[string]any

// The normal values of a switch.
const off, on int64 = 0, 1

func (v values) text(key string) string {
	text, _ := v[key].(string)
	return text
}

// withDefaults returns a copy of v that has the defaults for the keys that v lacks.
func (v values) withDefaults(defaults values) values {
	all := values{}
	maps.Copy(all, defaults)
	maps.Copy(all, v)
	return all
}

// entry is a service, backend, client rule or DNS record in the file or in the database.
type entry struct {
	name   string // unique in its section of a file
	values values

	// Only in the database.
	id         string      // primary key
	exists     bool        // false if only other tables have rows of this id
	unknown    [][2]string // names and values of the options that restrict access and are not among the settings
	registered bool        // an agent has registered the backend
	pops       []string    // of the backends that the entry of a short export stands for

	// Only in the file.
	position
	lines    map[string]int    // of each key
	written  map[string]string // the spelling of each key
	isTarget bool              // a route of another service leads to the app
	namesApp bool              // the key app has a text, which may be ""
	exported bool              // its file begins with exportMark
	notes    []string          // about how it was read
}

func byName(entries []*entry) map[string]*entry {
	all := map[string]*entry{}
	for _, e := range entries {
		all[e.name] = e
	}
	return all
}

func identifyRule(v values) (string, error) {
	rule, err := mesh.ParseClientRule(sqlite.ClientRules.Changed(nil, "-", v))
	if err != nil {
		return "", err
	}
	v["clients"], v["action"] = rule.Clients.String(), map[bool]string{true: "allow", false: "deny"}[rule.Allow]
	return mesh.ClientRuleID(rule.Clients, rule.App), nil
}

func identifyRecord(v values) (string, error) {
	record, err := mesh.ParseDNSRecord(sqlite.DNSRecords.Changed(nil, "-", v))
	if err != nil {
		return "", err
	}
	v["name"], v["type"], v["value"] = record.Name, record.Type, record.Value
	return record.Name + " " + record.Type + " " + record.Value, nil
}
