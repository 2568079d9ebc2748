package dns

import (
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/sorted"
	"github.com/miekg/dns"
)

// tree is an immutable set of names with values. Several owners can want one name; the lowest rank comes first.
// Its keys have the labels in reverse order, so that the names below a name lie side by side.
type tree[V comparable] struct{ values sorted.Map[V] }

// treePrefix returns what the keys of a name and of all names below it begin with. Labels have no control characters,
// because they are escaped.
func treePrefix(name string) string {
	var prefix strings.Builder
	prefix.Grow(len(name) + 2)
	for _, label := range slices.Backward(dns.SplitDomainName(name)) {
		prefix.WriteString(label)
		prefix.WriteByte(1)
	}
	return prefix.String()
}

// treeKey returns the key for one owner of a name. No two owners may have the same rank.
func treeKey(name, rank string) string { return treePrefix(name) + "\x00" + rank }

// lowerCaseRank is the rank of an app or a backend. If two differ only in case, the one in lower case gets the name.
func lowerCaseRank(owner string) string { return strconv.Itoa(upperCaseOrder(owner)) + owner }

// at yields the values of a name by rank.
func (t tree[V]) at(name string) iter.Seq[V] { return t.values.Values(treePrefix(name) + "\x00") }

// within yields the values of a name and of all names below it.
func (t tree[V]) within(name string) iter.Seq[V] { return t.values.Values(treePrefix(name)) }

// first returns the first of some values for which counts is true, or the zero value.
func first[V any](values iter.Seq[V], counts func(V) bool) (none V) {
	for v := range values {
		if counts(v) {
			return v
		}
	}
	return none
}
