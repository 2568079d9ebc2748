package meshfile

import (
	"bytes"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/schema"
	"go.yaml.in/yaml/v3"
)

// Export returns the file for the rows. It leaves out values that are the default, but no restriction: apply then
// refuses one that it does not know, and does not open the app.
func Export(db Rows) ([]byte, error) {
	current, err := read(db)
	if err != nil {
		return nil, err
	}
	byApp := servicesOf(current[serviceSection])
	out := bytes.NewBufferString("# Apply this file with \"edgeproxy apply FILE\".\n")
	for _, s := range sections {
		fmt.Fprintf(out, "\n%s:\n", s.table.Name)
		for _, e := range current[s] {
			if !e.exists && !s.restricts(e) || e.registered {
				continue
			}
			if err := writeIndented(out, s.node(e, s.defaults(e.values, byApp))); err != nil {
				return nil, fmt.Errorf("cannot export %s %q: %w", s.table.Name, e.name, err)
			}
		}
	}
	return out.Bytes(), nil
}

// restricts reports whether an entry is a service with an option that restricts access. That holds without a row.
func (s *section) restricts(e *entry) bool {
	isSet := func(c setting) bool { return schema.Restricts(c.Name) && e.values[c.Key()] != nil }
	return s == serviceSection && (e.unknown != nil || slices.ContainsFunc(s.settings, isSet))
}

// node returns an entry as a mapping or list with one element.
func (s *section) node(e *entry, defaults values) *yaml.Node {
	name, keys := scalar(e.name), &yaml.Node{Kind: yaml.MappingNode}
	for _, c := range s.settings {
		key, value := c.Key(), e.values[c.Key()]
		if value == defaults[key] || s == backendSection && key == "port" {
			continue
		}
		if s == serviceSection && key == "maintenance" { // a later apply of this file must not begin it again
			name.LineComment = "is in maintenance; apply does not change that"
			continue
		}
		if s == backendSection && key == "ip" {
			key, value = "addr", net.JoinHostPort(fmt.Sprint(value), fmt.Sprint(e.values["port"]))
		}
		n := scalar(c.shown(value))
		if key == routesKey && routesOf(value) != nil {
			n = routesNode(routesOf(value))
		}
		keys.Content = append(keys.Content, scalar(key), n)
	}
	for _, option := range e.unknown {
		value := scalar(option[1])
		value.LineComment = "this POP cannot use this restriction"
		keys.Content = append(keys.Content, scalar(option[0]), value)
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
		if n.SetString(text); notTextInYAML11.MatchString(text) {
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
		out.WriteString("  " + line)
	}
	return err
}
