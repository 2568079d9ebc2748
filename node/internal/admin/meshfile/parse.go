package meshfile

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"maps"
	"math"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/internal/yamldoc"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"go.yaml.in/yaml/v3"
)

// File is a mesh file, or several that count as one, with the mistakes that were found in it.
type File struct {
	entries  state // has only the sections of the file
	mistakes []mistake
	warnings []string
	name     string // of the file that is being read; "" if there is only one
	exported bool   // that file begins with exportMark

	defaultApps map[string]position // nil without that section

	fromLists  int  // number of backends that lists of POPs have made
	lostRoutes bool // a service with routes was left out for a mistake, so any app may be a target
}

const wantSections = "expected the sections services, backends, client_rules, dns_records or default_apps"

var (
	errTypographicQuotes = errors.New(`has typographic quotes; write " instead`)
	errNoPOP             = errors.New("a name is missing; list the POPs, as in [eu, us]")
)

// Parse reads a file, or several with a line of yamldoc.FileMark before each. Plan reports the mistakes.
func Parse(data []byte) *File {
	text := human.DecodeFile(string(data))
	if len(text) > 4*headSize { // many mistakes in the first lines save reading the rest
		if head := parse(text[:strings.LastIndexByte(text[:headSize], '\n')+1]); len(head.mistakes) >= maxCounted {
			return head
		}
	}
	return parse(text)
}

func parse(text string) *File {
	f, aliases := &File{entries: state{}}, &yamldoc.Expander{Left: maxExpanded}
	if !isPlausible(text) {
		f.addMistake(0, "is no mesh file: it has over %d keys and values, and too few entries for that; %s", freeNodes, wantSections)
	} else if rest, isSeveral := strings.CutPrefix(text, yamldoc.FileMark); !isSeveral {
		f.read(text, aliases)
	} else {
		for part := range strings.SplitSeq(rest, "\n"+yamldoc.FileMark) {
			name, text, _ := strings.Cut(part, "\n")
			f.name = mesh.Shorten(strings.TrimSpace(name), 255)
			f.read(text, aliases)
		}
	}
	return f
}

// noBreakLayout matches a no-break space where YAML needs a plain one. YAML would make it part of a key or a value.
var noBreakLayout = regexp.MustCompile(`(?m)(^|[:-]) *\x{a0}|\x{a0} *\r?$`)

// lineWithNoBreakSpace returns the first line that noBreakLayout matches, or 0.
func lineWithNoBreakSpace(text string) int {
	if !strings.Contains(text, "\u00a0") { // far quicker than the pattern
		return 0
	}
	at := noBreakLayout.FindStringIndex(text)
	if at == nil {
		return 0
	}
	return 1 + strings.Count(text[:at[0]], "\n")
}

// read adds the sections of one file.
func (f *File) read(text string, aliases *yamldoc.Expander) {
	f.exported = strings.HasPrefix(text, exportMark)
	if line := lineWithNoBreakSpace(text); line > 0 && !f.exported { // an export has one only in a value, such as an error page
		f.addMistake(line, "has a no-break space (U+00A0), as in text from a web page; replace each by a plain space")
		return
	}
	root, err := yamldoc.Parse([]byte(text))
	if root != nil {
		err = aliases.Expand(root)
	}
	switch {
	case err != nil:
		f.addMistake(0, "%v", err)
	case root == nil || root.Kind == yaml.SequenceNode && isEmpty(root):
		f.addMistake(0, "is empty; %s", wantSections)
	default:
		for key, value := range f.pairs(root, "the file") {
			if !strings.HasPrefix(key.Value, "x-") { // a place for anchors, as in Compose
				f.addSection(key, value)
			}
		}
	}
}

func (f *File) addSection(key, value *yaml.Node) {
	if key.Value == defaultAppsKey {
		f.addDefaultApps(value)
		return
	}
	i := slices.IndexFunc(sections, func(s *section) bool { return s.table.Name == key.Value })
	if i < 0 {
		f.addMistake(key.Line, "unknown section %.64q; %s", key.Value, wantSections)
		return
	}
	s := sections[i]
	f.entries[s] = slices.Clip(f.entries[s]) // the key must exist, even without entries
	switch {
	case isEmpty(value):
	case s.identify == nil:
		for name, keys := range f.pairs(value, s.table.Name) {
			f.addEntry(s, &entry{name: name.Value, position: position{f.name, name.Line}, exported: f.exported}, keys)
		}
	case value.Kind == yaml.SequenceNode:
		for _, keys := range value.Content {
			if len(f.mistakes) < maxCounted {
				f.addEntry(s, &entry{position: position{f.name, keys.Line}}, keys)
			}
		}
	default:
		f.addMistake(value.Line, `%s: is not a list; begin each entry with "- "`, s.table.Name)
	}
}

// addEntry reads the keys of an entry. An entry with a mistake is left out.
func (f *File) addEntry(s *section, e *entry, keys *yaml.Node) {
	before := len(f.mistakes)
	e.values, e.lines, e.written = values{}, map[string]int{}, map[string]string{}
	var pop *yaml.Node
	var hasRoutes bool
	for key, value := range f.pairs(keys, s.label(e)) {
		if c := s.setting(withUnderscores(key.Value)); c != nil && c.Key() == routesKey {
			hasRoutes = true
			f.setRoutes(e, key, value)
		} else if err := s.set(e, key, value); err != nil {
			f.addMistake(key.Line, "%s: %s: %v", s.label(e), mesh.Shorten(key.Value, 64), err)
		} else if key.Value == "pop" {
			pop = value
		} else if key.Value == "app" {
			e.namesApp = !isEmpty(value)
		} else if c != nil && c.Field.Kind == schema.Integer {
			f.checkThousands(s.label(e), key, value)
		}
	}
	if s.identify != nil && len(f.mistakes) == before {
		name, err := s.identify(e.values)
		f.addError(s, e, err)
		e.name = name
	}
	switch {
	case len(f.mistakes) > before:
		f.lostRoutes = f.lostRoutes || hasRoutes
	case pop != nil && listsPOPs(e.values, pop):
		f.addForEachPOP(e)
	default:
		f.entries[s] = append(f.entries[s], e)
	}
}

// thousands matches the whole numbers that are a thousand times as large in many countries.
var thousands = regexp.MustCompile(`^[1-9][0-9]{0,2}\.000$`)

// checkThousands warns of a valid number such as 2.000.
func (f *File) checkThousands(label string, key, value *yaml.Node) {
	if text, _ := yamldoc.List(value); thousands.MatchString(text) && len(f.warnings) < maxMistakes {
		f.warnings = append(f.warnings, fmt.Sprintf("%s: %s: %s: %s is read as %s; write %[5]s or %[5]s000",
			position{f.name, key.Line}.from(position{}), label, key.Value, text, strings.TrimSuffix(text, ".000")))
	}
}

// set reads one key of an entry.
func (s *section) set(e *entry, key, value *yaml.Node) error {
	name := withUnderscores(key.Value)
	c := s.setting(name)
	shortForm := slices.IndexFunc(shortForms, func(form setting) bool { return form.Name == name })
	text, err := yamldoc.List(value)
	switch {
	case err != nil:
		return err
	case strings.IndexAny(text, "“”„‘’") == 0:
		return errTypographicQuotes
	case strings.ContainsRune(text, utf8.RuneError):
		return errors.New("is not UTF-8 text; save the file as UTF-8")
	case s == backendSection && key.Value == "addr":
		if len(value.Content) > 1 {
			return errors.New("is a list, but takes only one value; add a backend for each address")
		}
		host, port, err := splitAddr(text)
		if err != nil {
			return err
		}
		return cmp.Or(e.set(s.setting("ip"), host, key.Line), e.set(s.setting("port"), port, key.Line))
	case s == serviceSection && shortForm >= 0:
		c = &shortForms[shortForm]
	case s == backendSection && name == "pop" && len(value.Content) > 1: // addForEachPOP checks each name
		e.values[name], e.lines[name] = text, key.Line
		return nil
	case c == nil:
		return s.unknownKey(key.Value)
	case value.Kind == yaml.SequenceNode && s.identify != nil:
		return errors.New("is a list, but takes only one value; repeat the whole item, from its \"-\", for each value")
	case len(value.Content) > 1 && !c.Field.List:
		return errors.New("is a list, but takes only one value; remove the others")
	}
	if err := e.set(c, text, key.Line); err != nil {
		return err
	}
	e.written[c.Key()] = key.Value
	if name == disabledKey && text != "" {
		e.values[c.Key()] = c.normal(e.values[c.Key()] == off)
	}
	if n, _ := strconv.ParseFloat(text, 64); n != 0 && c.NeedsUnit && name == c.flagKey() {
		return fmt.Errorf("%.64s needs a unit, as in 500ms, 90s or 10m", text)
	}
	return nil
}

// splitAddr returns the keys ip and port for the key addr. It keeps the spelling of host:port, so that an export of
// any row can be applied without a difference.
func splitAddr(addr string) (host, port string, err error) {
	if host, port, err := net.SplitHostPort(strings.TrimSpace(addr)); err == nil && host != "" && !strings.Contains(addr, "/") {
		return host, port, nil
	}
	host, number, err := mesh.SplitEndpoint(addr)
	return host, strconv.FormatInt(number, 10), err
}

// withUnderscores returns the usual spelling of a key that has hyphens, as its flag does.
func withUnderscores(key string) string { return strings.ReplaceAll(key, "-", "_") }

func (e *entry) set(c *setting, text string, line int) error {
	if first, twice := e.lines[c.Key()]; twice {
		return fmt.Errorf("is already set in line %d; remove one of the two", first)
	}
	value := c.normal(c.plain(text))
	e.values[c.Key()], e.lines[c.Key()] = value, line
	if _, isText := value.(string); isText && c.Field.Kind == schema.Bool {
		return fmt.Errorf("%.64q is not true or false", text)
	}
	if _, isText := value.(string); isText && c.Field.Unit != "" {
		return fmt.Errorf("%.64q is not a whole number of %s, or a duration such as 90s or 10m", text, map[string]string{"s": "seconds", "ms": "milliseconds"}[c.Field.Unit])
	}
	return c.Field.Check(value)
}

// plain returns a value of a file as the database spells it. Tools that rewrite YAML or JSON make false of off, and
// 2.0 of 2. A duration becomes a number of the column's unit.
func (c *setting) plain(text string) string {
	if on, isWord := onOffWords[strings.ToLower(text)]; isWord && (c.Field.Kind == schema.Bool || c.Field.Kind == schema.Text && c.Field.Check(text) != nil) {
		if word := map[bool]string{true: "on", false: "off"}[on]; c.Field.Check(word) == nil || c.Field.Kind == schema.Bool {
			return word
		}
	}
	if c.Field.Kind != schema.Integer || !strings.ContainsAny(text, ".eEwdhms") {
		return text
	}
	if number, ok := human.DurationInUnits(text, c.Field.Unit); ok {
		return number
	}
	if n, err := strconv.ParseFloat(text, 64); err == nil && math.Abs(n) < 1<<53 {
		return strconv.FormatFloat(n, 'f', -1, 64)
	}
	return text
}

// unknownKey returns the error for a key that an entry cannot have, with the one that was probably meant.
func (s *section) unknownKey(key string) error {
	if s == serviceSection && httproute.RoleOf(key) == httproute.LogsIn {
		return errors.New(`is a setting of a route; write it below "routes:" and a path such as "/:"`)
	}
	nearest := cmp.Or(human.Nearest(key, slices.Values(s.keys())), human.Nearest(key, maps.Keys(s.byName)))
	return fmt.Errorf("unknown YAML key%s", cmp.Or(human.DidYouMean(nearest), "; want one of "+strings.Join(s.keys(), ", ")))
}

// isEmpty reports whether a node is null, [] or {}. Programs write any of them for an empty list or mapping.
func isEmpty(n *yaml.Node) bool {
	return yamldoc.IsNull(n) || n.Kind != yaml.ScalarNode && len(n.Content) == 0
}

// keys returns the keys that an entry can have.
func (s *section) keys() (list []string) {
	if s == backendSection {
		list = append(list, "addr")
	} else if s == serviceSection {
		for _, form := range shortForms {
			list = append(list, form.Name)
		}
	}
	for _, c := range s.settings {
		list = append(list, c.flagKey())
	}
	return list
}

// pairs returns the keys and values of a mapping. Null is an empty one. where names the mapping in mistakes.
func (f *File) pairs(n *yaml.Node, where string) iter.Seq2[*yaml.Node, *yaml.Node] {
	return func(yield func(key, value *yaml.Node) bool) {
		if n.Kind == yaml.SequenceNode && !isEmpty(n) {
			f.addMistake(n.Line, `%s: is a list, but needs keys; write one "key: value" per line, without "- " before it`, where)
			return
		} else if n.Kind == yaml.ScalarNode && !isEmpty(n) {
			f.addMistake(n.Line, `%s: is a single value, but needs keys; write one "key: value" per line, with a space after the colon`, where)
			return
		}
		lines := map[string]int{}
		for pair := range slices.Chunk(n.Content, 2) {
			if len(f.mistakes) >= maxCounted {
				return
			}
			name, err := yamldoc.Scalar(pair[0])
			if first, twice := lines[name]; err == nil && twice {
				err = fmt.Errorf("%.64q appears twice, first in line %d; remove one of the two", name, first)
			}
			if lines[name] = pair[0].Line; err != nil {
				f.addMistake(pair[0].Line, "%s: the YAML key %v", where, err)
			} else if !yield(pair[0], pair[1]) {
				return
			}
		}
	}
}
