package cache

import (
	"net/http"
	"strings"
)

// MakePrivate forbids shared caches in front of the POP to keep an answer (RFC 9111, 5.2.2.7). Its lifetime for
// browsers stays. It replaces values of h, and changes none in place.
func MakePrivate(h http.Header) {
	for name, values := range h { // these go before Cache-Control
		switch {
		case values == nil: // a route has removed it
		case name == "Surrogate-Control", name == "Edge-Control", strings.HasSuffix(name, "-Cache-Control"):
			h[name] = []string{"private, no-store"} // some caches know only no-store
		case name == "X-Accel-Expires":
			delete(h, name)
		}
	}
	old, private := strings.Join(h["Cache-Control"], ","), "private"
	if old == "no-store" {
		return
	}
	for _, item := range splitOutsideQuotes(old) {
		switch name, _, _ := strings.Cut(item, "="); strings.ToLower(strings.TrimSpace(name)) {
		case "", "public", "private", "s-maxage":
		default:
			private += ", " + strings.TrimSpace(item)
		}
	}
	h["Cache-Control"] = []string{private}
}
