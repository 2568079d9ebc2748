package yamldoc

import (
	"bytes"
	"encoding/json"
	"fmt"

	"go.yaml.in/yaml/v3"
)

// jsonReader makes nodes of valid JSON. The YAML parser refuses some of it, such as \/ and surrogate pairs.
type jsonReader struct {
	*json.Decoder
	data         []byte
	offset, line int // of the last token
}

func parseJSON(data []byte) (*yaml.Node, error) {
	r := jsonReader{Decoder: json.NewDecoder(bytes.NewReader(data)), data: data, line: 1}
	r.UseNumber()
	return r.value()
}

func (r *jsonReader) value() (*yaml.Node, error) {
	token, err := r.Token()
	end := int(r.InputOffset())
	r.offset, r.line = end, r.line+bytes.Count(r.data[r.offset:end], []byte("\n"))
	n := &yaml.Node{Kind: yaml.ScalarNode, Line: r.line}
	switch t := token.(type) {
	case nil:
		n.Tag = "!!null"
	case string:
		n.Tag, n.Value = "!!str", t
	case json.Delim:
		if n.Kind = yaml.SequenceNode; t == '{' {
			n.Kind = yaml.MappingNode
		}
		for r.More() {
			child, err := r.value()
			if err != nil {
				return nil, err
			}
			n.Content = append(n.Content, child)
		}
		_, err = r.Token() // the closing bracket
	default:
		n.Value = fmt.Sprint(t)
	}
	return n, err
}
