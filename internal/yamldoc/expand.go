package yamldoc

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

const (
	maxDepth = 32 // of lists and mappings in each other; an anchor that contains its own alias exceeds it
	nodeSize = 8  // bytes that each node counts, beside its text
)

// Expander replaces aliases and merge keys by the values that they stand for. A few aliases can stand for billions
// of values, so it stops when the documents would be larger than Left.
type Expander struct{ Left int } // bytes

// Expand changes the nodes below n. Afterwards a node can be in several places.
func (x *Expander) Expand(n *yaml.Node) error { return x.expand(n, 0) }

func (x *Expander) expand(n *yaml.Node, depth int) error {
	if x.Left -= nodeSize + len(n.Value); x.Left < 0 {
		return Error{"is too large with its YAML aliases written out", "use fewer aliases, or split the file"}
	}
	if depth > maxDepth {
		return Error{fmt.Sprintf("has values more than %d levels deep in line %d", maxDepth, n.Line), "an anchor must not contain its own alias"}
	}
	n.Anchor = ""
	for i, child := range n.Content {
		if child.Kind == yaml.AliasNode {
			n.Content[i] = child.Alias
		}
		if err := x.expand(n.Content[i], depth+1); err != nil {
			return err
		}
	}
	if n.Kind == yaml.MappingNode && slices.ContainsFunc(n.Content, isMergeKey) {
		return merge(n)
	}
	return nil
}

func isMergeKey(n *yaml.Node) bool { return n.Tag == "!!merge" }

// merge replaces the merge keys of a mapping. Its own keys count most, and then the earlier of the merged mappings.
func merge(n *yaml.Node) error {
	var own, sources []*yaml.Node
	has := map[string]bool{}
	for pair := range slices.Chunk(n.Content, 2) {
		switch key, value := pair[0], pair[1]; {
		case !isMergeKey(key):
			own, has[key.Value] = append(own, key, value), true
		case value.Kind == yaml.SequenceNode:
			sources = append(sources, value.Content...)
		default:
			sources = append(sources, value)
		}
	}
	for _, source := range sources {
		if source.Kind != yaml.MappingNode {
			return Error{fmt.Sprintf("has a merge key (<<) without a mapping in the entry of line %d", n.Line), "write <<: *NAME, for an anchor &NAME before keys"}
		}
		for pair := range slices.Chunk(source.Content, 2) {
			if !has[pair[0].Value] {
				own = append(own, pair...)
			}
		}
		for pair := range slices.Chunk(source.Content, 2) {
			has[pair[0].Value] = true
		}
	}
	n.Content = own
	return nil
}
