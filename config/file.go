package config

import (
	"fmt"
	"regexp"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/internal/yamldoc"
	"go.yaml.in/yaml/v3"
)

// anchorName matches a name in an error of the YAML parser. It may be a secret that begins with * and lacks its quotes.
var anchorName = regexp.MustCompile(`anchor '.*'`)

// fileLayer reads the YAML file at path. from is the origin of the path. complete is false if the file is unreadable or
// has so many problems that the rest was skipped.
func (l *loader) fileLayer(path string, from origin) (layer map[string]raw, complete bool) {
	data, err := l.readFile(path)
	if err != nil {
		l.problems = append(l.problems, Problem{
			Key: configKey, Source: from.withLine(), Value: quote(path), Message: "cannot be read: " + err.Error(),
			Hint: "give the path of a YAML file, or omit this setting",
		})
		return nil, false
	}
	root, err := parseYAML(data)
	if err != nil {
		f := asFault(err)
		l.problems = append(l.problems, Problem{Key: configKey, Source: path, Message: anchorName.ReplaceAllString(f.what, "anchor"), Hint: f.hint})
		return nil, false
	}
	layer = map[string]raw{}
	lines := map[string]int{}
	for i := 0; root != nil && i+1 < len(root.Content); i += 2 {
		if len(l.problems) >= maxProblems {
			l.problems = append(l.problems, Problem{Source: path, Message: "too many errors, the rest of the file was not read",
				Hint: "is this the right file?"})
			return layer, false
		}
		l.addKey(layer, lines, path, root.Content[i], root.Content[i+1])
	}
	return layer, true
}

// addKey adds one key of the file to layer. lines has the line of each earlier key.
func (l *loader) addKey(layer map[string]raw, lines map[string]int, path string, key, value *yaml.Node) {
	at := origin{name: key.Value, file: path, line: key.Line}
	s, isKnown := byFileKey(key.Value)
	unusable := func(err error) {
		f := asFault(err) // without the value: under a misspelt key it may be a secret
		l.problems = append(l.problems, Problem{Key: s.Key, Source: at.withLine(), Message: f.what, Hint: f.hint})
	}
	name, err := yamldoc.Scalar(key)
	if err != nil {
		at.name = "a key"
		unusable(err)
		return
	}
	if line, twice := lines[name]; twice {
		unusable(fault{what: fmt.Sprintf("appears twice, first in line %d", line), hint: "remove one of the two"})
		return
	}
	lines[name] = key.Line
	if !isKnown {
		unusable(fault{what: "unknown key", hint: unknownHint(name, Setting.FileKey)})
		return
	}
	if yamldoc.IsNull(value) {
		return // "region:" without a value counts as not set, like an empty variable
	}
	r := raw{from: at}
	switch {
	case s.shape == mapping:
		r.pairs, err = mappingPairs(value)
	case s.shape == list:
		r.text, err = yamldoc.List(value)
	default:
		r.text, err = yamldoc.Scalar(value)
	}
	if err != nil {
		f := asFault(err)
		if s.secret { // the error may quote a secret that begins with ! as a tag
			f = fault{what: "is not plain text", hint: "put the value in quotes"}
		}
		l.hasProblem[s.Key] = true
		l.problems = append(l.problems, Problem{Key: s.Key, Source: at.withLine(), Message: f.what + ", want " + s.Allowed, Hint: f.hint})
		return
	}
	layer[s.Key] = r
}

func byFileKey(name string) (Setting, bool) {
	for _, s := range settings {
		if s.FileKey() == name && name != "" {
			return s, true
		}
	}
	return Setting{}, false
}

// parseYAML returns the top mapping of the only document in data, nil if there is none.
func parseYAML(data []byte) (*yaml.Node, error) {
	if len(data) > MaxFile {
		return nil, fault{what: "is larger than 1 MiB", hint: "is this the right file?"}
	}
	if !utf8.Valid(data) {
		return nil, fault{what: "is not UTF-8 text", hint: "save it as UTF-8; is this the right file?"}
	}
	root, err := yamldoc.Parse(data)
	if root != nil && root.Kind != yaml.MappingNode {
		return nil, fault{what: "contains no settings", hint: "write one \"key: value\" per line, e.g. region: sa"}
	}
	return root, err
}

func mappingPairs(n *yaml.Node) ([]pair, error) {
	if n.Kind != yaml.MappingNode {
		return nil, fault{what: "is not a mapping of YAML keys to values", hint: "indent its entries below it, one \"key: value\" per line"}
	}
	var out []pair
	for i := 0; i+1 < len(n.Content); i += 2 {
		k, err := yamldoc.Scalar(n.Content[i])
		if err != nil {
			return nil, err
		}
		v, err := yamldoc.Scalar(n.Content[i+1])
		if err != nil {
			return nil, err
		}
		out = append(out, pair{key: k, text: v, line: n.Content[i].Line})
	}
	return out, nil
}
