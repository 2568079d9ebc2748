package web

import (
	"cmp"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// No hash leads back to the backend that has assigned a key. So if the key is a cookie, the affinity cookie names that
// backend too, and the session outlasts its binding. Other keys get no such help: a gateway with one jar of cookies would
// keep all its tenants at one backend.

// remembersKey reports whether the affinity cookie names the backend of the request's key. A request that meets a rule
// of the option match may have a second binding, which must not replace the usual one.
func (s *stickiness) remembersKey(x *outbound) bool {
	return x.site.keySource.Kind == mesh.KeyCookie && x.rule == nil
}

// keyToken returns the value of the request's affinity cookie if that remembers its key, or "".
func (s *stickiness) keyToken(x *outbound) string {
	if !s.remembersKey(x) {
		return ""
	}
	return s.cookies.Token(x.site.cookieName)
}

// rememberKey lets the response set the affinity cookie to the backend of the client's key, unless the client has that
// cookie already. given is the key in the response, or 0. Only such a response gives a client its first cookie.
func (s *stickiness) rememberKey(x *outbound, given uint64) {
	if !s.remembersKey(x) || given == 0 && x.goal.Query.KeyToken == "" {
		return
	}
	switch backend := s.backendOfKey(x, cmp.Or(given, x.goal.Query.Key)); {
	case backend == "": // the service keeps no bindings
	case affinity.LeadsTo(s.keyToken(x), x.route.App, backend):
		s.next = nil // bind may have chosen the backend that has responded
	default:
		s.next = &newCookie{token: affinity.CookieToken(x.route.App, backend)}
	}
}

// backendOfKey returns the backend to which a key is bound, or "".
func (s *stickiness) backendOfKey(x *outbound, key uint64) string {
	q := x.goal.Query
	if c := &x.progress.choice; key == q.Key && c.Reason == route.ReasonKey { // this saves most requests a lookup
		return c.Backend.ID
	}
	q.Key = key
	return x.server.cfg.Router.KeyBinding(q, time.Now()).Backend
}
