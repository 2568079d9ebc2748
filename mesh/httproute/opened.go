package httproute

import (
	"slices"
	"strings"
)

// A front controller can show any page at any path, as WordPress does for ?p=1. So it must not run for a missing file
// in a folder that admits more clients than the top of its app.

// Opened returns the app's escaped path of the longest route that lifts a login or an allow of the app's top,
// or "". It is the same for all clients, because they share the cache.
func (d *Decision) Opened() (longest string) {
	var top Decision
	byLogin := map[int]string{}
	for _, h := range d.hits {
		if !h.Sets(Selects) || h.onlyRestricts || h.Endings != "" {
			continue
		}
		path := d.appPathOf(h.Path)
		isAtEntrance := len(h.Path) <= len(d.Prefix) && !top.Has(Selects) // as /blog with "to" but without "strip"
		if path == "/" || isAtEntrance {
			top.addAllow(h)
			top.addLogins(h, nil)
			continue
		}
		if top.allows != nil && h.Value("allow") == Off {
			longest = path
		}
		for _, l := range h.logins {
			switch i := slices.IndexFunc(top.Logins, l.isSameKind); {
			case i < 0:
			case l.admitsOthers(top.Logins[i]):
				byLogin[l.kind] = path
			case h.except == nil: // an excepted client would pass by the shorter route
				delete(byLogin, l.kind)
			}
		}
	}
	for _, path := range byLogin {
		longest = max(longest, path) // one begins with the other
	}
	return longest
}

// appPathOf returns the path of a matching route as the app sees it. One above the app's top gives "/".
func (d *Decision) appPathOf(path string) string {
	if !d.Strip {
		return path
	}
	rest, isInside := strings.CutPrefix(path, d.Prefix)
	if !isInside || path == "/" {
		return "/"
	}
	return (&Decision{Action: d.Action, Rest: rest}).AppPath()
}
