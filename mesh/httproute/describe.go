package httproute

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
	for _, s := range Settings {
		var names []string
		for _, value := range r.Settings[s.Name] {
			start, _, _ := strings.Cut(value, ":")
			names = append(names, start)
		}
		if names != nil && s.showsNames {
			r.Settings[s.Name] = names
		}
	}
	return r
}

// ForPeople returns the routes of a Map without secrets. It checks no value, since the Map may lack them already.
func ForPeople(m Map) (list List) {
	for pattern, values := range m {
		r := Route{Settings: map[string][]string{}}
		r.Pattern, _ = ParsePattern(pattern) // a POP has made the Map
		for name, value := range values {
			if texts, _ := settingOf(name).textsOf(value); len(texts) > 0 && settingOf(name) != nil {
				r.Settings[name] = texts
			}
		}
		list = append(list, r.WithoutSecrets())
	}
	slices.SortFunc(list, func(a, b Route) int { return a.compare(b.Pattern) })
	return list
}

// Differences returns a line for each route that a change adds, changes or removes, without secrets.
func Differences(before, after List) (lines []string) {
	for _, old := range before {
		if after.Find(old.Pattern).Settings == nil {
			lines = append(lines, "- "+old.WithoutSecrets().String())
		}
	}
	for _, r := range after {
		switch old := before.Find(r.Pattern); {
		case old.Settings == nil:
			lines = append(lines, "+ "+r.WithoutSecrets().String())
		case old.WithoutSecrets().Words() != r.WithoutSecrets().Words():
			lines = append(lines, "- "+old.WithoutSecrets().String(), "+ "+r.WithoutSecrets().String())
		case old.Words() != r.Words():
			lines = append(lines, fmt.Sprintf("~ %s has another password, or another value of a request header", r.Pattern))
		}
	}
	return lines
}

// Replacements returns a sentence for each action that another kind of action replaces, and for the headers
// of the app that get lost or stay as they are.
func Replacements(before, after List) (sentences []string) {
	for _, old := range before {
		if was, is := old.action(), after.Find(old.Pattern).action(); was != "" && is != "" && was != is && old.Value(was) != Off {
			sentences = append(sentences, fmt.Sprintf("route %s loses %s=%s, because %s replaces it", old.Pattern, was, old.Value(was), is))
		}
	}
	for _, r := range after {
		sentences = append(sentences, lostHeaders(before.Find(r.Pattern), r)...)
		if r.givesPagesLifetime() && !before.Find(r.Pattern).givesPagesLifetime() {
			sentences = append(sentences, fmt.Sprintf("route %s gives HTML and JSON a lifetime only if a directory sends them; for an app, use a path", r.Pattern))
		}
	}
	return sentences
}

// LosesRoute reports whether a route serves the request, and after has no action at its pattern.
func (d *Decision) LosesRoute(after List) bool {
	acting := actingRule(d.hits)
	return acting != nil && after.Find(acting.Pattern).action() == ""
}

// Guard says which requests the routes keep away. The zero value keeps none away. Guards can be compared.
type Guard struct {
	allow, logins, hashes string
	kinds                 uint64 // a bit for each kind of login
	except                string // clients that are free from a login
	status                int
	isNarrow              bool // allow keeps some clients of each address family away
}

// Guard returns what a request must pass.
func (d *Decision) Guard() (g Guard) {
	if d.Status >= 400 {
		return Guard{status: d.Status}
	}
	if users := d.Users(); users != nil && len(users) == 0 {
		return Guard{status: 401}
	}
	var allows, logins []string
	for _, sets := range d.allows {
		if !slices.Contains(sets, ClientSet{}) { // that is all clients
			g.isNarrow = g.isNarrow || !slices.ContainsFunc(sets, func(s ClientSet) bool { return s.Network.Bits() == 0 })
			allows = append(allows, strings.ReplaceAll(strings.Trim(fmt.Sprint(sets), "[]"), " ", ", "))
		}
	}
	for _, u := range d.Users() {
		g.hashes += strings.Join(u.Hashes, "")
	}
	for _, l := range d.Logins {
		text, except := " "+l.phrase()+strings.Join(l.names(), " or "), strings.Join(l.from.Settings["except"], ", ")
		if except != "" {
			text += ", which those from " + except + " do not need"
		}
		logins, g.kinds, g.except = append(logins, text), g.kinds|1<<l.kind, g.except+except
	}
	g.allow, g.logins = strings.Join(allows, " and also from "), strings.Join(slices.Compact(logins), " and")
	return g
}

// Lacks reports whether g lets requests pass without a kind of restriction that old has.
func (g Guard) Lacks(old Guard) bool {
	lacksAllow, lacksLogin := old.isNarrow && !g.isNarrow, old.kinds&^g.kinds != 0
	exceptsOthers := old.kinds != 0 && g.except != "" && g.except != old.except
	return g.status == 0 && (old.status != 0 || lacksAllow || lacksLogin || exceptsOthers)
}

// String returns the end of a sentence about a path. It has no secrets.
func (g Guard) String() string {
	if g.status != 0 {
		return fmt.Sprint("answers ", g.status)
	}
	text := "takes only clients"
	if g.allow != "" {
		text += " from " + g.allow
	}
	return text + g.logins
}
