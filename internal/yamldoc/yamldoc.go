// Package yamldoc reads YAML and JSON files that people write, and explains their common mistakes.
//
//	root, err := yamldoc.Parse(data)
//	text, err := yamldoc.Scalar(root.Content[1])
//
// It returns nodes, not Go values, because a node keeps its line and its text as written (NO is Norway, 007 is a
// token), and duplicate keys are visible. The caller limits the size of the file.
package yamldoc

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Error is a mistake in a file or in one of its nodes.
type Error struct {
	What string // without a subject, such as "is a list"
	Hint string // the remedy; may be empty
}

func (e Error) Error() string { return strings.TrimSuffix(e.What+": "+e.Hint, ": ") }

// Parse returns the top node of the only document in data, or nil if the document is empty.
func Parse(data []byte) (root *yaml.Node, err error) {
	defer func() {
		// The parser panics if it finds its own state wrong ("please report"). A file must not end the process.
		if p := recover(); p != nil {
			root, err = nil, Error{What: fmt.Sprintf("cannot be parsed as YAML: %v", p)}
		}
	}()
	if json.Valid(data) {
		root, err = parseJSON(data)
	} else {
		root, err = parseYAML(data)
	}
	if err != nil || root == nil || IsNull(root) {
		return nil, err
	}
	return root, nil
}

// parseYAML returns the only document that is not empty, or nil.
func parseYAML(data []byte) (root *yaml.Node, err error) {
	if at := version12.FindIndex(data); at != nil { // the parser knows only the directive of 1.1, and nodes are the same in both
		data = slices.Concat(data[:at[1]-1], []byte("1"), data[at[1]:])
	}
	for dec := yaml.NewDecoder(bytes.NewReader(data)); ; {
		var doc yaml.Node
		switch err := dec.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			return nil, syntaxError(data, err)
		case IsNull(doc.Content[0]):
		case root != nil:
			return nil, Error{fmt.Sprintf("has a second YAML document in line %d", doc.Line), "remove the --- line"}
		default:
			root = doc.Content[0]
		}
	}
}

var version12 = regexp.MustCompile(`^\x{feff}?(\s*#.*\n)*\s*%YAML[ \t]+1\.2`)

// needsQuotes matches a value that needs quotes, because YAML takes it for its own syntax: @file, [::1]:80, *.example.com.
var needsQuotes = regexp.MustCompile(`^[^#]*:\s+(@|\*|\[[^\]]*\]:)`)

// maxHintLines is the number of lines that are searched for a common mistake.
const maxHintLines = 20_000

// syntaxError returns the parser's error, with a hint if the file has a common mistake.
func syntaxError(data []byte, err error) Error {
	e := Error{What: "cannot be parsed as YAML: " + strings.TrimPrefix(err.Error(), "yaml: ")}
	lines := strings.SplitN(string(data), "\n", maxHintLines+1)
	for i, line := range lines[:min(len(lines), maxHintLines)] {
		line = line[:min(len(line), 256)]
		indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]
		if strings.Contains(indent, "\t") {
			e.Hint = fmt.Sprintf("line %d is indented by a tab: use spaces", i+1)
			break
		}
		if needsQuotes.MatchString(line) {
			e.Hint = fmt.Sprintf("put the value in line %d in quotes", i+1)
			break
		}
	}
	return e
}

// IsNull reports whether a node is null or has no value.
func IsNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// plainTags change nothing about the text of a scalar. PyYAML and Ansible write them.
var plainTags = []string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!python/unicode", "!unsafe"}

// Scalar returns a scalar as written, and "" for null. Aliases are errors unless an Expander has replaced them.
func Scalar(n *yaml.Node) (string, error) {
	switch {
	case n.Kind == yaml.AliasNode || n.Anchor != "":
		return "", Error{"uses a YAML anchor or alias, which is not supported", "write the value in full"}
	case n.Kind == yaml.MappingNode:
		return "", Error{What: "is a mapping (key: value), which is not allowed here"}
	case n.Kind == yaml.SequenceNode:
		return "", Error{What: "is a list, but must be a single value"}
	case n.Style&yaml.TaggedStyle != 0 && !slices.Contains(plainTags, n.Tag):
		return "", Error{fmt.Sprintf("has the YAML tag %.64q, which is not supported", n.Tag), "remove it"}
	case IsNull(n):
		return "", nil
	}
	return n.Value, nil
}

// List returns the scalars of a list separated by commas. A scalar counts as a list of one.
func List(n *yaml.Node) (string, error) {
	if n.Kind != yaml.SequenceNode {
		return Scalar(n)
	}
	items := make([]string, len(n.Content))
	for i, item := range n.Content {
		var err error
		if items[i], err = Scalar(item); err != nil {
			return "", err
		}
	}
	return strings.Join(items, ","), nil
}

// FileMark begins the line that stands before each of several files in one text. The file's name follows it.
const FileMark = "--- # file: "
