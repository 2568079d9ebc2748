package httproute

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/textproto"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/internal/human"
)

var errNotOneLine = errors.New("the value has a line break or another control character, or is not UTF-8")

// linesToList writes commas, and not spaces, because a value of only blank lines must not count as the empty value.
// It also takes out the byte order mark with which some editors begin a file.
var linesToList = strings.NewReplacer("\n", ",", "\r", ",", "\t", ",", "\v", ",", "\f", ",", "\ufeff", ",")

// Map has routes as JSON and YAML have them: the settings by name, for each pattern. A value is a string, a number, a
// boolean, or a list of strings.
type Map = map[string]map[string]any

// Map returns the routes as a Map, or nil if there are none.
func (l List) Map() Map {
	if len(l) == 0 {
		return nil
	}
	all := Map{}
	for _, r := range l {
		values := map[string]any{}
		for name, list := range r.Settings {
			values[name] = settingOf(name).shown(list)
		}
		all[r.Pattern.String()] = values
	}
	return all
}

func (s *Setting) shown(values []string) any {
	switch number, err := strconv.Atoi(values[0]); {
	case s.Kind == Switch:
		return true
	case s.Kind != Single:
		return slices.Clone(values)
	case s.Name == "status" && err == nil:
		return number
	}
	return values[0]
}

// FromMap is the reverse of List.Map.
func FromMap(m Map) (List, error) {
	var all []Route
	for _, pattern := range slices.Sorted(maps.Keys(m)) {
		r, err := New(pattern, m[pattern])
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return NewList(all)
}

// New returns a route with the values of a Map.
func New(pattern string, values map[string]any) (Route, error) {
	r, err := List(nil).changed(pattern, values)
	for _, name := range slices.Sorted(maps.Keys(values)) { // a template may have left the value empty
		if err == nil && RoleOf(name) >= Selects && r.Value(settingOf(name).Name) == "" {
			err = fmt.Errorf("route %s: %s is empty, so every client could come: give a value, or remove %[2]s", r.Pattern, name)
		}
	}
	if err == nil && len(r.Settings) == 0 {
		err = fmt.Errorf("route %s has no setting: give one of %s", r.Pattern, settingNames())
	}
	return r, err
}

// Change returns the list with the settings of a Map. A route keeps those that the Map lacks. An empty value removes
// a setting, and nil in the place of the settings removes the route.
func (l List) Change(m Map) (List, error) {
	for _, pattern := range slices.Sorted(maps.Keys(m)) {
		r, err := l.changed(pattern, m[pattern])
		switch {
		case err != nil:
			return nil, err
		case m[pattern] == nil && len(r.Settings) == 0:
			return nil, l.notFound(r.Pattern)
		}
		all := slices.DeleteFunc(slices.Clone(l), func(old Route) bool { return old.Pattern == r.Pattern })
		if m[pattern] != nil && len(r.Settings) > 0 {
			all = append(all, r)
		}
		if l, err = NewList(all); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// notFound returns the error for a pattern without a route.
func (l List) notFound(p Pattern) error {
	for _, r := range l {
		switch isSamePath := r.Host == p.Host && slices.Equal(r.segments(), p.segments()); {
		case !isSamePath:
		case r.Endings == p.Endings && r.Exact != p.Exact:
			remedy := map[bool]string{true: "add --exact", false: "leave out --exact"}[r.Exact]
			return fmt.Errorf("there is no route %s, but there is %s: %s", p, r.Pattern, remedy)
		case r.Endings != "" && r.coversEndings(p):
			return fmt.Errorf("there is no route %s, but there is %s: name all its file extensions; to keep one of them, first give it its own route", p, r.Pattern)
		}
	}
	return fmt.Errorf(`there is no route %s: "edgeproxy route list" lists them`, p)
}

// changed returns the route of a pattern with further values.
func (l List) changed(pattern string, values map[string]any) (Route, error) {
	p, err := ParsePattern(pattern)
	if err != nil {
		return Route{}, err
	}
	given := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		s := settingOf(name)
		texts, err := s.textsOf(values[name])
		switch {
		case errors.Is(err, errNotOneLine) && name == "text":
			err = fmt.Errorf("%w; for several lines, serve a file by a route to a directory: "+
				`run "edgeproxy backend add ID --app files --files DIR", and give the route --to files`, err)
		case err == nil && name == "exact":
			var on bool
			if on, err = isOn(texts); on && !p.Exact {
				p, err = ParsePattern("=" + pattern) // it keeps a slash at the end
			}
		case err == nil && s == nil:
			err = CheckName(name)
		case err == nil:
			given[s.Name] = append(given[s.Name], texts...)
		}
		if err != nil {
			return Route{}, fmt.Errorf("route %s: %.64s: %w", p, name, err)
		}
	}
	r := Route{p, map[string][]string{}}
	maps.Copy(r.Settings, l.Find(p).Settings)
	if err := r.set(given); err != nil {
		return Route{}, fmt.Errorf("route %s: %w", p, err)
	}
	return r, nil
}

// set changes the settings of a route. A new action replaces the old one.
func (r Route) set(given map[string][]string) (err error) {
	newActions := slices.DeleteFunc(slices.Clone(actions), func(name string) bool { return len(given[name]) == 0 })
	hasRedirectStatus := slices.ContainsFunc(given["status"], func(code string) bool { return strings.HasPrefix(code, "3") })
	if hasRedirectStatus && len(given["redirect"]) > 0 {
		return errors.New("a redirect takes no status: it answers 307, or with --permanent 308")
	}
	if len(newActions) > 1 {
		return errors.New("a route can have only one of to, redirect and status")
	}
	for i := range Settings {
		s := &Settings[i]
		texts, isGiven := given[s.Name]
		values, isSet := r.Settings[s.Name]
		if !isGiven && !isSet {
			continue
		}
		hasMeaning := s.hasMeaning(r)
		if isGiven {
			if values, err = s.merge(values, texts); err != nil {
				return fmt.Errorf("%s: %w", s.Name, err)
			}
		}
		if isGiven && len(values) > 0 && !hasMeaning {
			return fmt.Errorf("%s needs %s: give both", s.Name, s.needs)
		}
		replaced := !isGiven && len(newActions) > 0 && slices.Contains(actions, s.Name)
		if r.Settings[s.Name] = values; len(values) == 0 || !hasMeaning || replaced {
			delete(r.Settings, s.Name)
		}
	}
	return cmp.Or(r.checkEndings(), r.settleRewrite(given))
}

// merge returns the values of a setting after a change.
func (s *Setting) merge(old, texts []string) (values []string, err error) {
	switch {
	case s.Kind == Switch:
		if on, err := isOn(texts); !on {
			return nil, err
		}
		return []string{"on"}, nil
	case len(texts) == 0:
		return nil, nil
	case len(texts) == 1 && s.needs == "" && (strings.EqualFold(texts[0], Off) || strings.EqualFold(texts[0], "false")): // some YAML tools write false for off
		return []string{Off}, nil
	case s.Kind == Single && len(texts) > 1:
		return nil, errors.New("takes only one value")
	case s.Kind == Named:
		values = slices.DeleteFunc(slices.Clone(old), func(v string) bool { return v == Off })
	case s.Kind == Many:
		texts = strings.FieldsFunc(strings.Join(texts, ","), func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
		if len(texts) == 0 {
			return nil, errors.New("the list is empty")
		}
		if s.hasNetworks && len(texts) > s.limit {
			if texts, err = shortenClients(texts, s.limit); err != nil {
				return nil, err
			}
		}
	}
	return s.addAll(values, texts)
}

// addAll adds the values of a change. For Named they replace the old ones of the same name, which "-user" and
// "Header:" only remove.
func (s *Setting) addAll(old, texts []string) (given []string, err error) {
	for _, text := range texts {
		before, name := len(old)+len(given), s.nameOf(text)
		hasName := func(v string) bool { return s.nameOf(v) == name }
		old = slices.DeleteFunc(old, hasName)
		if !s.removes(text) {
			given, err = s.add(given, text)
		} else if given = slices.DeleteFunc(given, hasName); len(old)+len(given) == before {
			err = fmt.Errorf("the route has no %.64q to remove", name)
		}
		if err != nil {
			return nil, err
		}
		if s.Kind != Single && len(old)+len(given) > s.limit {
			return nil, fmt.Errorf("at most %d values are allowed", s.limit)
		}
	}
	return s.sorted(append(old, given...)), nil
}

// add adds a value to the earlier ones of the same change.
func (s *Setting) add(earlier []string, text string) ([]string, error) {
	plus := ""
	if s.Name == "request_header" && text[0] == '+' {
		return nil, errors.New("+ would keep a value that the client has forged: write 'Name: value'")
	} else if s.Name == "response_header" && text[0] == '+' && !strings.HasPrefix(text, "+-") {
		plus, text = "+", text[1:]
	}
	value, err := s.parse(text)
	value = plus + value
	return append(slices.DeleteFunc(earlier, func(v string) bool { return s.replaces(value, v) }), value), err
}

// replaces reports whether a value takes the place of an earlier one of the same change.
func (s *Setting) replaces(value, earlier string) bool {
	if s.Kind != Named || value == earlier || s.nameOf(value) != s.nameOf(earlier) {
		return value == earlier
	}
	a, b := headerOf(value), headerOf(earlier)
	return s.Name == "user" || a.Name == "Host" || !a.Adds && !b.Adds && (!a.hasValue() || !b.hasValue())
}

func (s *Setting) removes(text string) bool {
	return s.Name == "user" && text == "-"+nameIn(text) || s.Kind == Named && s.Name != "user" && text == nameIn(text)+":"
}

// nameOf returns the name of the user or header in a value, in its usual spelling.
func (s *Setting) nameOf(value string) string {
	if s.Name == "user" {
		return nameIn(value)
	}
	return textproto.CanonicalMIMEHeaderKey(nameIn(strings.TrimPrefix(value, "+")))
}

// sorted sorts values in place. Those of one header keep their order.
func (s *Setting) sorted(values []string) []string {
	slices.SortStableFunc(values, func(a, b string) int {
		isSameName := s.Kind == Named && a[0] == b[0] && nameIn(a) == nameIn(b)
		if s.keepsOrder || isSameName {
			return 0
		}
		return strings.Compare(a, b)
	})
	return values
}

// textsOf returns a value of a Map as texts, none of which is empty. s is nil for an unknown setting.
func (s *Setting) textsOf(value any) (texts []string, err error) {
	switch v := value.(type) {
	case nil:
	case []string:
		texts = slices.Clone(v)
	case []any:
		for _, item := range v {
			more, err := s.textsOf(item)
			if err != nil {
				return nil, err
			}
			texts = append(texts, more...)
		}
	case float64:
		texts = []string{strconv.FormatFloat(v, 'f', -1, 64)}
	case string, bool, int:
		texts = []string{fmt.Sprint(v)}
	default:
		return nil, errors.New("want a value or a list of values")
	}
	for i, text := range texts {
		if s != nil && s.Name == "client_ca" && IsPEM(text) {
			if text, err = AuthoritiesInPEM(text); err != nil {
				return nil, err
			}
		}
		if s != nil && s.hasNetworks {
			text = linesToList.Replace(text)
		}
		if !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
			return nil, errNotOneLine
		}
		texts[i] = strings.TrimSpace(text)
	}
	return slices.DeleteFunc(texts, func(text string) bool { return text == "" }), nil
}

func isOn(texts []string) (bool, error) {
	switch strings.ToLower(strings.Join(texts, ",")) {
	case "on", "true", "yes", "1":
		return true, nil
	case "", Off, "false", "no", "0":
		return false, nil
	}
	return false, errors.New("want true or false")
}

// CheckName returns an error if a route has no setting of this name.
func CheckName(name string) error {
	if name == "exact" || settingOf(name) != nil {
		return nil
	}
	nearest := human.Nearest(name, strings.SplitSeq(settingNames(), ", "))
	return errors.New("unknown setting" + cmp.Or(human.DidYouMean(nearest), "; want one of "+settingNames()))
}

func settingNames() string {
	var names []string
	for _, s := range Settings {
		names = append(names, s.Name)
	}
	return strings.Join(names, ", ")
}
