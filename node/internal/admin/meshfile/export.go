package meshfile

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"go.yaml.in/yaml/v3"
)

// exportMark is the first line of the exports of all versions.
const exportMark = `# Apply this file with "edgeproxy apply FILE".`

// Export returns the file for the rows. It leaves out values that are the default, but no restriction: apply then
// refuses one that it does not know, and does not open the app.
func Export(db Rows) ([]byte, error) {
	all, byApp, err := exported(db)
	if err != nil {
		return nil, err
	}
	all.dropZeroLimits(byApp)
	return all.text(db, false)
}

// dropZeroLimits removes a backend's hard limit of 0, unless it overrides the limit of a service. Stored rows from
// before 0.5 have 0 for a missing limit, and an upgrade must not change the export.
func (all state) dropZeroLimits(byApp map[string]mesh.Service) {
	limited := map[string]bool{}
	for app, service := range byApp {
		if service.HardLimit == 0 {
			continue
		}
		limited[app] = true
		for _, serving := range service.ServingApps() {
			if _, hasService := byApp[serving]; !hasService {
				limited[serving] = true
			}
		}
	}
	for _, e := range all[backendSection] {
		if e.values["hard_limit"] == int64(0) && !limited[e.values.text("app")] {
			delete(e.values, "hard_limit")
		}
	}
}

// exported returns the entries that belong in a file, without the values that are the default. It also returns the
// services, without their routes.
func exported(db Rows) (all state, byApp map[string]mesh.Service, err error) {
	all, err = read(db)
	byApp = servicesWithoutRoutes(all[serviceSection])
	for s := range all {
		all[s] = slices.DeleteFunc(all[s], func(e *entry) bool { return !e.exists && !s.restricts(e) || e.registered })
		for _, e := range all[s] {
			defaults := s.defaults(e.values, byApp)
			e.values = s.differing(e.values, defaults)
			if s == backendSection {
				e.values["app"] = e.values.text("app") // see checkApps
			}
		}
	}
	return all, byApp, err
}

// servicesWithoutRoutes is servicesOf for the defaults of backends, on which routes have no effect.
func servicesWithoutRoutes(entries []*entry) map[string]mesh.Service {
	var lean []*entry
	for _, e := range entries {
		copied := *e
		copied.values = maps.Clone(e.values)
		delete(copied.values, routesKey)
		lean = append(lean, &copied)
	}
	return servicesOf(lean)
}

// text returns the file with these entries, and the default apps of db. If short is set, the keys have the names of the flags.
func (all state) text(db Rows, short bool) ([]byte, error) {
	out := bytes.NewBufferString(exportMark + "\n")
	for _, s := range sections {
		fmt.Fprintf(out, "\n%s:\n", s.table.Name)
		for _, e := range all[s] {
			if err := writeIndented(out, s.node(e, short)); err != nil {
				return nil, fmt.Errorf("cannot export %s %q: %w", s.table.Name, e.name, err)
			}
		}
	}
	if err := exportDefaultApps(out, db); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// restricts reports whether an entry is a service with an option that restricts access. That holds without a row.
func (s *section) restricts(e *entry) bool {
	isSet := func(c setting) bool { return schema.Restricts(c.Name) && e.values[c.Key()] != nil }
	return s == serviceSection && (e.unknown != nil || slices.ContainsFunc(s.settings, isSet))
}

// node returns an entry as a mapping or list with one element.
func (s *section) node(e *entry, short bool) *yaml.Node {
	name, keys := scalar(e.name), &yaml.Node{Kind: yaml.MappingNode}
	add := func(key string, value *yaml.Node) { keys.Content = append(keys.Content, scalar(key), value) }
	if e.pops != nil {
		add("pop", flowList(e.pops))
	}
	for _, c := range s.exportOrder {
		key := c.Key()
		value, isSet := e.values[key]
		switch list := c.routesIn(value); {
		case !isSet || key == "port":
		case key == "maintenance": // a later apply of this file must not begin it again
			name.LineComment = "is in maintenance; apply does not change that"
		case key == "ip":
			add("addr", scalar(mesh.JoinEndpoint(fmt.Sprint(value), fmt.Sprint(e.values["port"]))))
		case list != nil:
			add(key, routesNode(list))
		case short:
			add(c.flagKey(), c.flagValue(value))
		default:
			add(key, scalar(c.shown(value)))
		}
	}
	for _, option := range e.unknown {
		value := scalar(option[1])
		value.LineComment = "this POP cannot use this restriction"
		add(option[0], value)
	}
	if s.identify != nil {
		return &yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{keys}}
	}
	return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{name, keys}}
}

// shown returns a normal value as people write it.
func (c *setting) shown(value any) any {
	if n, ok := value.(int64); ok && c.Field.Kind == schema.Bool {
		return n != 0
	}
	return value
}

// notTextInYAML11 matches texts that PyYAML and Ansible read as something else unless they have quotes, such as off and 1:30.
var notTextInYAML11 = regexp.MustCompile(`^(?i:yes|no|on|off|y|n|=|<<|[-+]?[0-9_]+(:[0-5]?[0-9])*(\.[0-9_]*)?)$`)

func scalar(value any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}
	if text, ok := value.(string); ok {
		n.SetString(text)
		if notTextInYAML11.MatchString(text) {
			n.Style = yaml.DoubleQuotedStyle
		}
	} else if value != nil {
		n.Value = fmt.Sprint(value)
	}
	return n
}

// writeIndented writes one entry. The encoder would keep all events of a whole file in memory.
func writeIndented(out *bytes.Buffer, n *yaml.Node) error {
	var text strings.Builder
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	if err := enc.Encode(n); err != nil {
		return err
	}
	err := enc.Close()
	for line := range strings.Lines(text.String()) {
		out.WriteString("  ")
		out.WriteString(line)
	}
	return err
}
