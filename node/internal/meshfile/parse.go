package meshfile

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"net"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/internal/pasted"
	"github.com/edgeproxy/edgeproxy/internal/schema"
	"github.com/edgeproxy/edgeproxy/internal/yamldoc"
	"github.com/edgeproxy/edgeproxy/mesh"
	"go.yaml.in/yaml/v3"
)

// File is a mesh file with the mistakes that were found in it.
type File struct {
	entries  state // has only the sections of the file
	mistakes []mistake
}

type mistake struct {
	line int // 0: the whole file
	text string
}

// maxMistakes is the number of mistakes that an error lists.
const maxMistakes = 50

const wantSections = "expected the sections services, backends, client_rules or dns_records"

var errTypographicQuotes = errors.New(`has typographic quotes; write " instead`)

// Parse reads a file. Plan reports its mistakes.
func Parse(data []byte) *File {
	f := &File{entries: state{}}
	root, err := yamldoc.Parse([]byte(pasted.File(string(data))))
	switch {
	case err != nil:
		f.addMistake(0, "%v", err)
	case root == nil:
		f.addMistake(0, "is empty; %s", wantSections)
	default:
		for key, value := range f.pairs(root, "the file") {
			f.addSection(key, value)
		}
	}
	return f
}

func (f *File) addSection(key, value *yaml.Node) {
	i := slices.IndexFunc(sections, func(s *section) bool { return s.table.Name == key.Value })
	if i < 0 {
		f.addMistake(key.Line, "unknown section %.64q; %s", key.Value, wantSections)
		return
	}
	s := sections[i]
	f.entries[s] = nil
	switch {
	case yamldoc.IsNull(value):
	case s.identify == nil:
		for name, keys := range f.pairs(value, s.table.Name) {
			f.addEntry(s, &entry{name: name.Value, line: name.Line}, keys)
		}
	case value.Kind == yaml.SequenceNode:
		for _, keys := range value.Content {
			f.addEntry(s, &entry{line: keys.Line}, keys)
		}
	default:
		f.addMistake(value.Line, `%s: is not a list; begin each entry with "- "`, s.table.Name)
	}
}

// addEntry reads the keys of an entry. An entry with a mistake is left out.
func (f *File) addEntry(s *section, e *entry, keys *yaml.Node) {
	before := len(f.mistakes)
	e.values, e.lines = values{}, map[string]int{}
	for key, value := range f.pairs(keys, s.label(e)) {
		if c := s.setting(key.Value); c != nil && c.Key() == routesKey {
			f.setRoutes(e, key, value)
		} else if err := s.set(e, key, value); err != nil {
			f.addMistake(key.Line, "%s: %s: %v", s.label(e), mesh.Shorten(key.Value, 64), err)
		}
	}
	if s.identify != nil && len(f.mistakes) == before {
		name, err := s.identify(e.values)
		f.addError(s, e, err)
		e.name = name
	}
	if len(f.mistakes) == before {
		f.entries[s] = append(f.entries[s], e)
	}
}

// set reads one key of an entry.
func (s *section) set(e *entry, key, value *yaml.Node) error {
	c := s.setting(key.Value)
	text, err := yamldoc.List(value)
	switch {
	case err != nil:
		return err
	case strings.IndexAny(text, "“”„‘’") == 0:
		return errTypographicQuotes
	case strings.ContainsRune(text, utf8.RuneError):
		return errors.New("is not UTF-8 text; save the file as UTF-8")
	case s == backendSection && key.Value == "addr":
		host, port, err := net.SplitHostPort(strings.TrimSpace(text))
		if err != nil {
			return fmt.Errorf("%.80q is not host:port, such as 10.50.1.1:8080 or \"[fd00::1]:8080\"", text)
		}
		return cmp.Or(e.set(s.setting("ip"), host, key.Line), e.set(s.setting("port"), port, key.Line))
	case s == serviceSection && key.Value == website.Name:
		c = &website
	case c == nil:
		return fmt.Errorf("unknown YAML key; want one of %s", strings.Join(s.keys(), ", "))
	case value.Kind == yaml.SequenceNode && s.identify != nil:
		return errors.New("is a list, but takes only one value; repeat the whole item, from its \"-\", for each value")
	}
	return e.set(c, text, key.Line)
}

func (e *entry) set(c *setting, text string, line int) error {
	if first, twice := e.lines[c.Key()]; twice {
		return fmt.Errorf("is already set in line %d; remove one of the two", first)
	}
	value := c.normal(text)
	e.values[c.Key()], e.lines[c.Key()] = value, line
	if _, isText := value.(string); isText && c.Field.Kind == schema.Bool {
		return fmt.Errorf("%.64q is not true or false", text)
	}
	return c.Field.Check(value)
}

// keys returns the keys that an entry can have.
func (s *section) keys() (list []string) {
	if s == backendSection {
		list = append(list, "addr")
	} else if s == serviceSection {
		list = append(list, website.Name)
	}
	for _, c := range s.settings {
		list = append(list, c.Key())
	}
	return list
}

// pairs returns the keys and values of a mapping. Null is an empty one. where names the mapping in mistakes.
func (f *File) pairs(n *yaml.Node, where string) iter.Seq2[*yaml.Node, *yaml.Node] {
	return func(yield func(key, value *yaml.Node) bool) {
		if n.Kind != yaml.MappingNode && !yamldoc.IsNull(n) {
			f.addMistake(n.Line, `%s: is not a YAML mapping; write one "key: value" per line, with a space after the colon`, where)
			return
		}
		lines := map[string]int{}
		for pair := range slices.Chunk(n.Content, 2) {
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

// label names an entry in a mistake.
func (s *section) label(e *entry) string {
	return strings.TrimSpace(s.table.Name + " " + mesh.Shorten(e.name, 64))
}

func (f *File) addMistake(line int, format string, args ...any) {
	if len(f.mistakes) > maxMistakes { // only the number counts
		f.mistakes = append(f.mistakes, mistake{line: line})
		return
	}
	f.mistakes = append(f.mistakes, mistake{line, fmt.Sprintf(format, args...)})
}

// addError adds the mistakes of an entry, each at the line of its key. err may be nil.
func (f *File) addError(s *section, e *entry, err error) {
	all, ok := errors.AsType[mesh.FieldErrors](err)
	if one, isField := errors.AsType[*mesh.FieldError](err); !ok && isField {
		all = mesh.FieldErrors{one}
	} else if !ok && err != nil {
		f.addMistake(e.line, "%s: %v", s.label(e), err)
	}
	for _, fe := range all {
		key := fe.Field
		if c := s.setting(key); c != nil {
			key = c.Key()
		}
		f.addMistake(cmp.Or(e.lines[key], e.line), "%s: %s: %s", s.label(e), key, fe.Message)
	}
}

// err returns a *mesh.FieldError with a line for each mistake, or nil if there is none.
func (f *File) err() error {
	if len(f.mistakes) == 0 {
		return nil
	}
	listed := f.mistakes[:min(len(f.mistakes), maxMistakes)]
	slices.SortStableFunc(listed, func(a, b mistake) int { return a.line - b.line })
	var lines []string
	for _, m := range listed {
		lines = append(lines, strings.TrimPrefix(fmt.Sprintf("line %d: %s", m.line, m.text), "line 0: "))
	}
	if more := len(f.mistakes) - len(listed); more > 0 {
		lines = append(lines, fmt.Sprintf("has %d more errors", more))
	}
	return &mesh.FieldError{Field: "file", Message: strings.Join(lines, "\n")}
}
