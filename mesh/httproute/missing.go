package httproute

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"strings"
)

// parseMissing reads the value of if_missing: an app, or a path, which it escapes.
func parseMissing(text string) (string, error) {
	switch plain := unescape(text); {
	case text == Off:
		return "", errors.New(`a longer path with its own to has no fallback page; give "" to remove this one`)
	case !strings.ContainsAny(text, "/$@= ") && !strings.HasSuffix(text, ".html") || text[0] != '/' && CheckNoAddress(text) != nil:
		return parseApp(text)
	case text[0] == '/' && plain == path.Clean(plain) && !strings.ContainsAny(text, `?#$*{\ `):
		if escaped := (&url.URL{Path: plain}).EscapedPath(); len(escaped) <= 1024 && !strings.ContainsAny(escaped, "$*") {
			return escaped, nil
		}
	}
	return "", fmt.Errorf("%.64q is neither one app, such as web, nor the path of one file of up to 1 KB without a query or placeholders, such as /index.html", text)
}

// OtherApp returns the app that gets the request if To lacks the file, or "".
func (a *Action) OtherApp() string {
	if a.StandsIn || a.OtherPage() != "" {
		return ""
	}
	return a.IfMissing
}

// OtherPage returns the escaped path at To that is served in place of a missing file, or "".
func (a *Action) OtherPage() string {
	if strings.HasPrefix(a.IfMissing, "/") {
		return a.IfMissing
	}
	return ""
}

// UseOtherApp makes OtherApp the target. It gets the path as the client has sent it.
func (a *Action) UseOtherApp() { a.To, a.Strip, a.StandsIn = a.IfMissing, false, true }

// Leading returns the routes that have a Target. One with an app in if_missing comes again, with that app as its Target.
func (l List) Leading() (all []Route) {
	for _, r := range l {
		if r.Target() != "" {
			all = append(all, r)
		}
		if app := (&Action{IfMissing: r.Value("if_missing")}).OtherApp(); app != "" {
			r.Settings = maps.Clone(r.Settings)
			r.Settings["to"] = []string{app}
			delete(r.Settings, "strip")
			all = append(all, r)
		}
	}
	return all
}

// WithOwnApp returns changes of l in which each if_missing without an action has the site's own app as its to.
func (l List) WithOwnApp(app string, changes Map) Map {
	changes = maps.Clone(changes)
	for pattern, values := range changes {
		others := maps.Clone(values)
		maps.DeleteFunc(others, func(name string, value any) bool {
			texts, _ := settingOf(name).textsOf(value) // the change reports errors
			return settingOf(name) == settingOf("if_missing") && len(texts) > 0
		})
		if len(others) == len(values) {
			continue
		}
		delete(others, "strip") // it needs to as well
		if r, err := l.changed(pattern, others); err == nil && cmp.Or(r.Value(r.action()), Off) == Off {
			changes[pattern] = maps.Clone(values)
			changes[pattern]["to"] = app
		}
	}
	return changes
}
