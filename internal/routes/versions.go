package routes

import (
	"slices"
	"strings"
)

// newWords are what version 0.5 has added to routes. An older POP closes a site that uses one.
var newWords = []struct {
	name, setting string
	isIn          func(value string) bool // nil: every value of the setting
}{
	{"--except", "except", nil},
	{"--if-missing", "if_missing", nil},
	{"{user}", "request_header", hasUser},
	{"{user}", "response_header", hasUser},
	{"+Name or a second value of a header", "response_header", func(v string) bool { return v[0] == '+' }},
}

func hasUser(value string) bool { return strings.Contains(value, "{user}") }

// NewWords returns the names of all that the routes use, and that POPs before version 0.5 cannot read.
func (l List) NewWords() (names []string) {
	for _, w := range newWords {
		isNew := func(value string) bool { return w.isIn == nil || w.isIn(value) }
		if slices.ContainsFunc(l, func(r Route) bool { return slices.ContainsFunc(r.Settings[w.setting], isNew) }) {
			names = append(names, w.name)
		}
	}
	return slices.Compact(names)
}
