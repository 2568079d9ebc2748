package nameserver

import (
	"iter"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/sorted"
	"github.com/miekg/dns"
)

// tree is an immutable set of names with values. Several owners can want one name; the lowest rank comes first.
// Its keys have the labels in reverse order, so that the names below a name lie side by side.
type tree[V comparable] struct{ values sorted.Map[V] }

// treePath is what the keys of a name begin with: its labels from the last one on, each followed by the byte 1, and then
// a zero byte. Labels have no control characters, because they are escaped.
type treePath string

func pathOf(name string) treePath {
	if dns.IsFqdn(name) {
		name = name[:len(name)-1]
	}
	var room [256]byte
	path := room[:0]
	for end := len(name); end > 0; {
		start, _ := dns.PrevLabel(name[:end], 1)
		path = append(append(path, name[start:end]...), 1)
		end = start - 1
	}
	return treePath(append(path, 0))
}

// parent returns the path of the name without its first label.
func (p treePath) parent() treePath {
	return p[:strings.LastIndexByte(string(p[:len(p)-2]), 1)+1] + "\x00"
}

// treeKey returns the key for one owner of a name. No two owners may have the same rank.
func treeKey(name, rank string) string { return string(pathOf(name)) + rank }

// lowerCaseRank is the rank of an app or a backend. If two differ only in case, the one in lower case gets the name.
func lowerCaseRank(owner string) string { return strconv.Itoa(upperCaseOrder(owner)) + owner }

// at yields the values of a name by rank.
func (t tree[V]) at(p treePath) iter.Seq[V] { return t.values.Values(string(p)) }

// within yields the values of a name and of all names below it.
func (t tree[V]) within(p treePath) iter.Seq[V] { return t.values.Values(string(p[:len(p)-1])) }

// first returns the first of some values that matches, or the zero value.
func first[V any](values iter.Seq[V], matches func(V) bool) (none V) {
	for v := range values {
		if matches(v) {
			return v
		}
	}
	return none
}
