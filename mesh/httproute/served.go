package httproute

import (
	"cmp"
	"strings"
)

// Served says what a backend has chosen for a request. The zero value is the response of an app to the path itself.
type Served struct {
	Choice         Choice
	FromDirectory  bool   // the backend is a directory without PHP, so the response is the same for all users
	NeedsGuard     bool   // an .htaccess admits only some clients
	UnlessOpened   bool   // with NeedsGuard: a path that is Decision.Opened needs none
	HasRouteScript bool   // the backend has PHP, and the route gives it a front controller
	Fallback       string // the visitor's path of the page that replaces a missing file, or ""
}

// Choice says how a backend gets from a path to a file.
type Choice uint8

const (
	AsNamed     Choice = iota
	AddedHTML          // NAME.html
	IndexPage          // index.html of the path's directory
	IndexScript        // index.php of the path's directory, unless that is the top
	FrontScript        // index.php at the top: the front controller
	RouteScript        // Action.FrontScript
)

// Path returns the visitor's path of the served file, or "" if the request has named it.
func (s Served) Path(requested string, request *Decision) string {
	switch {
	case s.Choice == AddedHTML:
		return cmp.Or(s.Fallback, requested) + ".html"
	case s.Choice == AsNamed, s.Fallback != "":
		return s.Fallback
	case s.Choice == RouteScript:
		return request.frontPath()
	case s.Choice == IndexPage:
		return strings.TrimSuffix(requested, "/") + "/" + indexName
	case s.Choice == IndexScript:
		return strings.TrimSuffix(requested, "/") + "/" + indexScript
	}
	return request.Root() + indexScript
}

// MatchServed returns the restrictions of a served file that its request must still pass. path is that of the
// request, and is escaped. For a script they need no password and count no request, so they can be asked before it runs.
func (t *Table) MatchServed(host, path string, s Served, request *Decision) Decision {
	file := s.Path(path, request)
	switch {
	case file == "":
		return Decision{}
	case s.FromDirectory, s.Fallback != "":
		return t.matchFile(host, file, request)
	case s.Choice == RouteScript:
		return t.matchFront(host, path, file)
	}
	implied := t.matchImplied(host, file, s.Choice == FrontScript, request)
	if s.Choice != IndexPage { // Match has applied the other routes of a script
		return implied
	}
	d := t.matchFile(host, file, request)
	d.allows, d.Action = append(d.allows, implied.allows...), cmp.Or(implied.Action, d.Action)
	return d
}
