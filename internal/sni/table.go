package sni

import (
	"slices"
	"strings"
)

// Entry maps a pattern to a value. A pattern is a name ("www.example.com"), a wildcard for one
// label ("*.example.com", which matches neither example.com nor a.b.example.com; RFC 6125, 6.4.3),
// or "*" for every name and for clients that send none.
type Entry[T any] struct {
	Pattern string
	Value   T
}

// Table finds values by name. An exact match wins, then a wildcard, then "*". It is immutable, so
// it is safe for concurrent use. A nil Table is empty.
type Table[T any] struct {
	exact    map[string]T
	wildcard map[string]T // by the part after the asterisk, such as ".example.com"
	fallback *T
}

// NewTable returns a Table of the entries. It ignores case and a dot at the end of a pattern. Of
// two equal patterns the first wins. It does not check patterns: invalid ones never match.
func NewTable[T any](entries []Entry[T]) *Table[T] {
	t := &Table[T]{exact: map[string]T{}, wildcard: map[string]T{}}
	for _, e := range slices.Backward(entries) { // the first of equal patterns is stored last
		pattern := strings.TrimSuffix(strings.ToLower(e.Pattern), ".")
		if pattern == "*" {
			t.fallback = &e.Value
		} else if suffix, ok := strings.CutPrefix(pattern, "*"); ok {
			t.wildcard[suffix] = e.Value
		} else {
			t.exact[pattern] = e.Value
		}
	}
	return t
}

// Lookup returns the value for a name from Hello.Name. It returns false if no pattern matches.
func (t *Table[T]) Lookup(name string) (value T, ok bool) {
	if t == nil {
		return value, false
	}
	if name != "" {
		if value, ok = t.exact[name]; ok {
			return value, true
		}
		if dot := strings.IndexByte(name, '.'); dot > 0 {
			if value, ok = t.wildcard[name[dot:]]; ok {
				return value, true
			}
		}
	}
	if t.fallback != nil {
		return *t.fallback, true
	}
	return value, false
}
