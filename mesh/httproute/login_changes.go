package httproute

import (
	"net/url"
	"slices"
	"strings"
)

// The methods in this file compare the logins of one request before and after a change of routes.

// values returns the login's users with their hashes, its authorities, or its server.
func (l Login) values() []string { return l.from.Settings[l.Setting()] }

// includes reports whether l is known to accept all credentials that other accepts.
func (l Login) includes(other Login) bool {
	isMissing := func(value string) bool { return !slices.Contains(l.values(), value) }
	return l.isSameKind(other) && !slices.ContainsFunc(other.values(), isMissing)
}

// WithdrawsLogin reports whether d may refuse a client that has logged in by old.
func (d *Decision) WithdrawsLogin(old *Decision) bool {
	isStricter := func(l Login) bool { return !slices.ContainsFunc(old.Logins, l.includes) }
	return old.Has(LogsIn) && slices.ContainsFunc(d.Logins, isStricter)
}

// WiderLogin returns the outer route whose login takes the place of one that old had, if it may admit other clients.
// A route's own new login does not count, so users and authorities can be added.
func (d *Decision) WiderLogin(old *Decision) (_ Pattern, found bool) {
	for _, lost := range old.Logins {
		i := slices.IndexFunc(d.Logins, lost.isSameKind)
		if i < 0 || slices.ContainsFunc(d.Logins, lost.includes) {
			continue
		}
		source := old.sourceOf(d.Logins[i])
		isOuter := len(source.Path) < len(lost.from.Path) || source.Path == lost.from.Path && rank(source) < rank(lost.from.Pattern)
		if isOuter {
			return source, true
		}
	}
	return Pattern{}, false
}

// DroppedConditions returns the parameters such as allowed_groups that the URL of the same login server and path has lost.
// oauth2-proxy narrows a login by them. Of other changes to a URL, the POP cannot tell which way they go.
func (d *Decision) DroppedConditions(old *Decision) (names []string) {
	oldPath, oldQuery := old.loginURL()
	path, query := d.loginURL()
	for name := range oldQuery {
		if path == oldPath && strings.HasPrefix(name, "allowed_") && !query.Has(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// loginURL returns the app and path of the request's login server, and its parameters. It returns "" if there is none.
func (d *Decision) loginURL() (string, url.Values) {
	for _, l := range d.Logins {
		if _, ok := l.Proof.(*LoginServer); ok {
			path, query, _ := strings.Cut(l.from.LoginURL(), "?")
			return path, (&url.URL{RawQuery: query}).Query()
		}
	}
	return "", nil
}

// sourceOf returns the place of a login. If its route now asks the same login server as before, but at the path of
// another route of d, it returns that route's pattern: a group has been dropped.
func (d *Decision) sourceOf(l Login) Pattern {
	if server, ok := l.Proof.(*LoginServer); ok && d.routeAt(l.from.Pattern).LoginApp() == server.App {
		for _, h := range d.hits {
			if h.LoginURL() == l.from.LoginURL() {
				return h.Pattern
			}
		}
	}
	return l.from.Pattern
}

// routeAt returns the matching route at a pattern, or one without settings.
func (d *Decision) routeAt(pattern Pattern) Route {
	for _, r := range d.Routes() {
		if r.Pattern == pattern {
			return r
		}
	}
	return Route{}
}

// AccidentalExceptions returns the clients that come to skip the route's login by an except that may be meant for its
// rate limit. old is the route before the change.
func (r Route) AccidentalExceptions(old Route) (clients []string) {
	if !r.Has(LogsIn) {
		return nil
	}
	_, isLimited := r.Limit()
	for _, set := range r.Settings["except"] {
		isNew := !slices.Contains(old.Settings["except"], set)
		if isNew && isLimited || !isNew && !old.Has(LogsIn) {
			clients = append(clients, set)
		}
	}
	return clients
}
