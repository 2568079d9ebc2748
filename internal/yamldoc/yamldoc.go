// Package yamldoc reads YAML files that people write, and explains their common mistakes.
//
//	root, err := yamldoc.Parse(data)
//	text, err := yamldoc.Scalar(root.Content[1])
//
// It returns nodes, not Go values, because a node keeps its line and its text as written (NO is Norway, 007 is a
// token), and duplicate keys are visible. The caller limits the size of the file.
package yamldoc

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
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
	var doc, more yaml.Node
	dec := yaml.NewDecoder(bytes.NewReader(data))
	if err := dec.Decode(&doc); errors.Is(err, io.EOF) {
		return nil, nil
	} else if err != nil {
		return nil, syntaxError(data, err)
	}
	if err := dec.Decode(&more); err == nil {
		return nil, Error{fmt.Sprintf("has a second YAML document in line %d", more.Line), "remove the --- line"}
	} else if !errors.Is(err, io.EOF) {
		return nil, syntaxError(data, err)
	}
	if IsNull(doc.Content[0]) {
		return nil, nil
	}
	return doc.Content[0], nil
}

// needsQuotes matches a value that needs quotes, because YAML takes it for its own syntax: @file, [::1]:80, *.example.com.
var needsQuotes = regexp.MustCompile(`^[^#]*:\s+(@|\*|\[[^\]]*\]:)`)

// syntaxError returns the parser's error, with a hint if the file has a common mistake.
func syntaxError(data []byte, err error) Error {
	e := Error{What: "cannot be parsed as YAML: " + strings.TrimPrefix(err.Error(), "yaml: ")}
	for i, line := range strings.Split(string(data), "\n") {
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

// Scalar returns a scalar as written, and "" for null. Aliases are errors, because a few of them can stand for
// billions of values.
func Scalar(n *yaml.Node) (string, error) {
	switch {
	case n.Kind == yaml.AliasNode || n.Anchor != "":
		return "", Error{"uses a YAML anchor or alias, which is not supported", "write the value in full"}
	case n.Kind == yaml.MappingNode:
		return "", Error{What: "is a mapping (key: value), which is not allowed here"}
	case n.Kind == yaml.SequenceNode:
		return "", Error{What: "is a list, but must be a single value"}
	case n.Style&yaml.TaggedStyle != 0:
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
