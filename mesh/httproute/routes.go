// Package httproute decides how each path of a web site is served.
//
//	list, err := httproute.Parse("/api to=api strip\n/metrics status=404")  // the form in the database
//	list, err = list.Change(httproute.Map{"/admin": {"allow": "DE"}})       // the form in JSON and YAML
//	decision := httproute.NewTable(list).Match("www.example.com", "/api/users")
//
// A route is a pattern with settings (settings.go). For each setting, the matching route with the longest path
// decides, so the order of routes never matters (table.go). A path is never cleaned. It is refused if an app
// can read it as one with further restrictions (readings.go). A pattern can also name the endings of files (endings.go).
// Each setting has a role, which classifies its effect on access (guards.go).
//
// The package does no I/O. Its errors never quote a hash or the value of a header, since every token may read them.
package httproute

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Limits of one service. docs/reference/routes.md states them.
const (
	MaxRoutes = 200
	MaxBytes  = 24 << 10 // a replicated row has at most 32 KiB
)

// Route is a pattern with its settings.
type Route struct {
	Pattern
	Settings map[string][]string // by name; valid, and in their usual spelling; a switch has the value "on"
}

// Value returns the first value of a setting, or "".
func (r Route) Value(name string) string {
	if values := r.Settings[name]; len(values) > 0 {
		return values[0]
	}
	return ""
}

// Target returns the app that the route sends requests to, or "".
func (r Route) Target() string {
	if to := r.Value("to"); to != Off {
		return to
	}
	return ""
}

// action returns the name of the route's action, or "".
func (r Route) action() string {
	if i := slices.IndexFunc(actions, func(name string) bool { return r.Value(name) != "" }); i >= 0 {
		return actions[i]
	}
	return ""
}

// Words returns the settings as a line of the database has them.
func (r Route) Words() string {
	var words []string
	for _, s := range Settings {
		values := r.Settings[s.Name]
		if s.keepsOrder && len(values) > 0 {
			values = []string{strings.Join(values, ",")}
		}
		for _, value := range values {
			switch {
			case s.Kind == Switch:
				words = append(words, s.Name)
			case strings.Contains(value, " ") || strconv.Quote(value) != `"`+value+`"`:
				words = append(words, s.Name+"="+strconv.Quote(value))
			default:
				words = append(words, s.Name+"="+value)
			}
		}
	}
	return strings.Join(words, " ")
}

func (r Route) String() string { return r.Pattern.String() + " " + r.Words() }

// List has the routes of a service, sorted by pattern. It is never changed.
type List []Route

// String returns the form that Parse reads.
func (l List) String() string {
	lines := make([]string, len(l))
	for i, r := range l {
		lines[i] = r.String()
	}
	return strings.Join(lines, "\n")
}

// Find returns the route of a pattern, or one without settings.
func (l List) Find(pattern Pattern) Route {
	if i, ok := slices.BinarySearchFunc(l, pattern, func(r Route, p Pattern) int { return r.compare(p) }); ok {
		return l[i]
	}
	return Route{Pattern: pattern}
}

// Targets returns the apps that the routes send requests to, also login servers, sorted.
func (l List) Targets() (apps []string) {
	for _, r := range l.Leading() {
		apps = append(apps, r.Target())
	}
	for _, r := range l {
		if app := r.LoginApp(); app != "" {
			apps = append(apps, app)
		}
	}
	slices.Sort(apps)
	return slices.Compact(apps)
}

// Parse reads a line for each route, such as: /api to=api strip response_header="X-Robots-Tag: none".
// One invalid line makes all invalid, because it may be the one that restricts a path.
func Parse(text string) (list List, err error) {
	if len(text) > MaxBytes {
		return nil, errTooLong
	}
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		pattern, rest, _ := strings.Cut(line, " ")
		values, err := parseWords(rest)
		if err != nil {
			return nil, fmt.Errorf("route %.64q: %w", pattern, err)
		}
		r, err := New(pattern, values)
		if err != nil {
			return nil, err
		}
		list = append(list, r)
	}
	return NewList(list)
}

// parseWords reads the settings of a line.
func parseWords(rest string) (map[string]any, error) {
	all := map[string]any{}
	for rest = strings.TrimSpace(rest); rest != ""; rest = strings.TrimSpace(rest) {
		word, after, _ := strings.Cut(rest, " ")
		name, value, hasValue := strings.Cut(word, "=")
		if strings.HasPrefix(value, `"`) {
			quoted, err := strconv.QuotedPrefix(rest[len(name)+1:])
			if err != nil {
				return nil, errors.New("a value in quotes has no end, or an invalid escape")
			}
			value, _ = strconv.Unquote(quoted) // QuotedPrefix has checked it
			after = rest[len(name)+1+len(quoted):]
		}
		if s := settingOf(name); s == nil || !hasValue && s.Kind != Switch || hasValue && value == "" {
			return nil, errors.New("a setting is unknown or has no value: correct it, or upgrade the POP") // the word may be part of a secret
		} else if !hasValue {
			value = "on"
		}
		values, _ := all[name].([]string)
		all[name], rest = append(values, value), after
	}
	return all, nil
}

var errTooLong = fmt.Errorf("the routes of a service may have at most %d KB in all: remove some, or use a second service", MaxBytes>>10)

// NewList sorts routes, and checks that they fit together.
func NewList(all []Route) (List, error) {
	list := List(slices.SortedFunc(slices.Values(all), func(a, b Route) int { return a.compare(b.Pattern) }))
	switch {
	case len(list) > MaxRoutes:
		return nil, fmt.Errorf("the service has %d routes, at most %d are allowed", len(list), MaxRoutes)
	case len(list.String()) > MaxBytes:
		return nil, errTooLong
	}
	spellings := map[string]string{}
	for i, r := range list {
		if i > 0 && r.Pattern == list[i-1].Pattern {
			return nil, fmt.Errorf("route %s appears twice: join the two", r.Pattern)
		}
		var plain, loose string
		for _, segment := range r.segments() {
			plain, loose = plain+"/"+segment, loose+"/"+fold(segment)
			if other := cmp.Or(spellings[loose], plain); other != plain {
				return nil, fmt.Errorf("the paths %q and %q differ only by case, which some apps ignore: use one spelling", other, plain)
			}
			spellings[loose] = plain
		}
	}
	return list, nil
}
