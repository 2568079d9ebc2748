package routes

import (
	"slices"
	"strings"
)

// newWords are the words of routes that need version 0.5. An older POP closes a site that uses one, or drops a value.
var newWords = []struct {
	name, setting string
	isIn          func(values []string) bool // nil: any value
}{
	{"--except", "except", nil},
	{"--if-missing", "if_missing", nil},
	{"{user}", "request_header", hasUser},
	{"{user}", "response_header", hasUser},
	{"+Name", "response_header", func(values []string) bool { return values[0][0] == '+' }}, // it is sorted first
	{"a second value of a header", "request_header", repeatsName},
	{"a second value of a header", "response_header", repeatsName},
}

func hasUser(values []string) bool { return strings.Contains(strings.Join(values, "\n"), "{user}") }

func repeatsName(values []string) bool {
	return len(slices.CompactFunc(slices.Clone(values), func(a, b string) bool { return nameIn(a) == nameIn(b) })) < len(values)
}

// NewWords returns the names of all that the routes use, and that POPs before version 0.5 cannot read.
func (l List) NewWords() (names []string) {
	for _, w := range newWords {
		uses := func(r Route) bool {
			return r.Value(w.setting) != "" && (w.isIn == nil || w.isIn(r.Settings[w.setting]))
		}
		if slices.ContainsFunc(l, uses) {
			names = append(names, w.name)
		}
	}
	return slices.Compact(names)
}
