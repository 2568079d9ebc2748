package httproute

import (
	"path"
	"slices"
)

// At a backend with PHP, a script in if_missing is the front controller of its route. It can show any of its pages at any
// path, so a client reaches it only if it could also request that script by name.

// FrontScript returns OtherPage if that is a PHP script, or else "".
func (a *Action) FrontScript() string {
	if page := a.OtherPage(); path.Ext(page) == ".php" {
		return page
	}
	return ""
}

// frontPath returns the visitor's path of FrontScript, or "" if there is none.
func (a *Action) frontPath() string {
	if script := a.FrontScript(); script != "" {
		return a.Root() + script[1:]
	}
	return ""
}

// matchFront returns the restrictions of a route's front controller, for a request for another path. As for /index.php,
// a status for its file extension does not count.
func (t *Table) matchFront(host, requested, script string) Decision {
	own := t.Match(host, script)
	byPath := decide(slices.DeleteFunc(own.hits, func(h hit) bool { return h.Endings != "" }), script)
	d := Decision{allows: own.allows}
	if own.Ambiguous || byPath.Status >= 400 || !t.asksForLogins(host, requested, own.Logins) {
		d.Status = 403
	}
	return d
}

// asksForLogins reports whether the routes of a path ask for each of the logins, or for a narrower one.
func (t *Table) asksForLogins(host, path string, logins []Login) bool {
	if len(logins) == 0 {
		return true
	}
	asked := t.Match(host, path).Logins
	for _, needed := range logins {
		if !slices.ContainsFunc(asked, needed.isImpliedBy) {
			return false
		}
	}
	return true
}

// isImpliedBy reports whether each client that passes other is known to pass l.
func (l Login) isImpliedBy(other Login) bool {
	hasOwnExceptions := other.from != l.from && other.HasExceptions()
	isNarrower := l.includes(other) && !other.admitsOthers(l) // l may have only those users of its route that another has too
	return isNarrower && !hasOwnExceptions
}
