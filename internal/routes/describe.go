package routes

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// WithoutSecrets returns the route with only the names of its users and request headers. The result is for people:
// it is no valid route, so it cannot replace the real one by mistake.
func (r Route) WithoutSecrets() Route {
	r.Settings = maps.Clone(r.Settings)
	for _, name := range []string{"user", "request_header"} {
		var names []string
		for _, value := range r.Settings[name] {
			start, _, _ := strings.Cut(value, ":")
			names = append(names, start)
		}
		if names != nil {
			r.Settings[name] = names
		}
	}
	return r
}

// ForPeople returns the routes of a Map without secrets. It checks no value, since the Map may lack them already.
func ForPeople(m Map) (list List) {
	for place, values := range m {
		r := Route{Settings: map[string][]string{}}
		r.Place, _ = ParsePlace(place) // a POP has made the Map
		for name, value := range values {
			if texts, _ := textsOf(value); len(texts) > 0 && settingOf(name) != nil {
				r.Settings[name] = texts
			}
		}
		list = append(list, r.WithoutSecrets())
	}
	slices.SortFunc(list, func(a, b Route) int { return a.compare(b.Place) })
	return list
}

// Differences returns a line for each route that a change adds, changes or removes, without secrets.
func Differences(before, after List) (lines []string) {
	for _, old := range before {
		if after.Find(old.Place).Settings == nil {
			lines = append(lines, "- "+old.WithoutSecrets().String())
		}
	}
	for _, r := range after {
		switch old := before.Find(r.Place); {
		case old.Settings == nil:
			lines = append(lines, "+ "+r.WithoutSecrets().String())
		case old.WithoutSecrets().Words() != r.WithoutSecrets().Words():
			lines = append(lines, "- "+old.WithoutSecrets().String(), "+ "+r.WithoutSecrets().String())
		case old.Words() != r.Words():
			lines = append(lines, fmt.Sprintf("~ %s has another password, or another value of a request header", r.Place))
		}
	}
	return lines
}

// Removals returns a sentence for each allow and each user that a change removes, and for each action that
// another kind of action replaces.
func Removals(before, after List) (sentences []string) {
	for _, old := range before {
		old, now := old.WithoutSecrets(), after.Find(old.Place).WithoutSecrets()
		if was, is := old.action(), now.action(); was != "" && is != "" && was != is && old.Value(was) != Off {
			sentences = append(sentences, fmt.Sprintf("route %s loses %s=%s, because %s replaces it", old.Place, was, old.Value(was), is))
		}
		for _, name := range []string{"allow", "user"} {
			gone := slices.DeleteFunc(slices.Clone(old.Settings[name]), func(v string) bool { return v == Off || slices.Contains(now.Settings[name], v) })
			if len(gone) == 0 {
				continue
			}
			sentence := fmt.Sprintf("route %s loses %s %s", old.Place, name, strings.Join(gone, ", "))
			if now.Value(name) == "" || now.Value(name) == Off {
				sentence += ", and then has no " + name
			}
			sentences = append(sentences, sentence)
		}
	}
	return sentences
}
