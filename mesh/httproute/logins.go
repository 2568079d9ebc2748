package httproute

import (
	"net/netip"
	"slices"
)

// Login is one setting of one route that has the role LogsIn.
type Login struct {
	Proof     // nil for off, which no Decision has
	kind  int // the index of its setting
	from  *Route
}

// Proof describes the credentials that a login requires. Package web refuses each type that it does not know.
type Proof interface {
	Explain() string   // a sentence about the requests that lack it
	phrase() string    // stands between "takes only clients" and the names
	names() []string   // of those whom it admits or trusts; no secrets
	headers() []string // that it gives to the app
}

// Setting returns the name of the login's setting.
func (l Login) Setting() string { return Settings[l.kind].Name }

// HasExceptions reports whether except frees some clients from the login.
func (l Login) HasExceptions() bool { return l.from.Value("except") != "" }

func (l Login) isOn() bool                  { return l.Proof != nil }
func (l Login) isSameKind(other Login) bool { return l.kind == other.kind }

// admitsOthers reports whether the login is off, or has a name that known lacks.
func (l Login) admitsOthers(known Login) bool {
	return !l.isOn() || slices.ContainsFunc(l.names(), func(name string) bool { return !slices.Contains(known.names(), name) })
}

func loginsOf(r *Route) (all []Login) {
	for i, s := range Settings {
		switch value := r.Value(s.Name); {
		case s.Role != LogsIn, value == "":
		case value == Off:
			all = append(all, Login{kind: i, from: r})
		default:
			all = append(all, Login{Proof: s.proof(*r), kind: i, from: r})
		}
	}
	return all
}

// addLogins lets the logins of a route replace those of the same kind. One that only restricts adds to them, unless
// a later route has that kind for the same path.
func (d *Decision) addLogins(h hit, later []hit) {
	for _, l := range h.logins {
		replaces := func(next hit) bool {
			return next.Path == h.Path && slices.ContainsFunc(next.logins, func(other Login) bool { return other.isSameKind(l) && other.isOn() })
		}
		if !h.onlyRestricts {
			d.Logins = slices.DeleteFunc(d.Logins, l.isSameKind)
		}
		isReplaced := h.onlyRestricts && slices.ContainsFunc(later, replaces)
		if l.isOn() && !isReplaced {
			d.require(l)
		}
	}
}

// require adds a login. A request has only one password, so two lists of users become one.
func (d *Decision) require(l Login) {
	if users, ok := l.Proof.(Users); ok && d.Users() != nil {
		l.Proof = commonUsers(d.Users(), users)
		d.Logins = slices.DeleteFunc(d.Logins, l.isSameKind)
	}
	d.Logins = append(d.Logins, l)
	slices.SortStableFunc(d.Logins, func(a, b Login) int { return a.kind - b.kind })
}

// For returns the decision for one client. A route that excepts it counts as if it had no login and no rate limit,
// so those of shorter paths hold. country is "" if it is unknown.
func (d *Decision) For(client netip.Addr, country string) *Decision {
	excepts := func(h hit) bool { return h.except != nil && h.except.Contains(client, country) }
	if !slices.ContainsFunc(d.hits, excepts) && !slices.ContainsFunc(d.pageHits, excepts) {
		return d
	}
	own, hits := *d, slices.Clone(d.hits)
	own.Logins, own.Limits = nil, nil
	for i, h := range hits {
		if excepts(h) {
			hits[i].rule = h.excepted
		}
	}
	for i, h := range hits {
		own.addLogins(h, hits[i+1:])
		own.addLimit(h)
	}
	if d.pageHits != nil {
		own.addLoginsAndLimits(new(decide(d.pageHits, "/")).For(client, country))
	}
	return &own
}

// forExcepted returns the rule without its logins and its rate limit. An off stays.
func (r rule) forExcepted() *rule {
	r.logins = slices.DeleteFunc(slices.Clone(r.logins), Login.isOn)
	if r.Value("rate_limit") != Off {
		r.limits = nil
	}
	return &r
}

// AddsRequestHeaders reports whether the app gets a header from a route or a login.
func (d *Decision) AddsRequestHeaders() bool {
	return slices.ContainsFunc(d.RequestHeaders, func(h Header) bool { return h.Value != "" }) ||
		slices.ContainsFunc(d.Logins, func(l Login) bool { return l.headers() != nil })
}
