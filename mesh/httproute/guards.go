package httproute

import "slices"

// Role classifies a setting by its effect on access. Code outside this package asks for a role, and names no setting. So a new
// guard is a line in Settings, and its check in package web. TestEachGuardClosesEachWay fails until it has both.
type Role uint8

// From Limits on, each role includes those before it. The role of a released setting must not change, because all
// versions have to merge routes to the same text.
const (
	Decorates Role = iota + 1 // it has no say in which clients reach a path
	Steers                    // it chooses the app, or belongs to a guard
	Limits                    // it refuses some requests, so merges prefer it, and no spelling of a path avoids it
	Closes                    // it can close a path
	Selects                   // it admits some clients, so responses are private, and an empty value is a mistake
	LogsIn                    // it asks for a Login, so it needs TLS, and except frees from it
)

// RoleOf returns the role of a setting, or 0 if there is no such setting.
func RoleOf(name string) Role {
	if s := settingOf(name); s != nil {
		return s.Role
	}
	return 0
}

// Guards reports whether a setting with this value refuses some requests.
func Guards(setting, value string) bool {
	isSuccess := setting == "status" && value < "400"
	return value != Off && RoleOf(setting) >= Limits && !isSuccess
}

// Sets reports whether the route has a setting with at least this role. Unlike Has, it counts the value off.
func (r Route) Sets(role Role) bool {
	return slices.ContainsFunc(Settings, func(s Setting) bool { return s.Role >= role && r.Value(s.Name) != "" })
}

// Has reports whether the route refuses requests by a setting with at least this role.
func (r Route) Has(role Role) bool {
	return slices.ContainsFunc(Settings, func(s Setting) bool {
		return s.Role >= role && r.Value(s.Name) != "" && Guards(s.Name, r.Value(s.Name))
	})
}

// Opens reports whether the route frees some requests from a restriction, also from one of a shorter path.
func (r Route) Opens() bool {
	return r.Value("except") != "" || slices.ContainsFunc(Settings, func(s Setting) bool {
		return s.Role >= Closes && r.Value(s.Name) != "" && !Guards(s.Name, r.Value(s.Name))
	})
}

// Has reports whether a setting with at least this role applies to the request, and refuses some such requests.
func (d *Decision) Has(role Role) bool {
	switch {
	case len(d.Logins) > 0:
		return role <= LogsIn
	case d.allows != nil:
		return role <= Selects
	case d.Status >= 400:
		return role <= Closes
	case len(d.Limits) > 0, d.MaxBody > 0:
		return role <= Limits
	}
	return false
}

// RefusesStrangers is Has(Selects), but an allow does not count if it has all clients of an address family.
func (d *Decision) RefusesStrangers() bool {
	return d.Has(LogsIn) || slices.ContainsFunc(d.allows, func(s ClientSets) bool { return !s.HasWholeFamily() })
}

// Restriction is a setting of a route that keeps strangers out: an allow, a login, or a status from 400 on.
type Restriction struct {
	Pattern Pattern
	Setting string
}

// Restrictions returns those of the route. One that admits a whole address family does not count.
func (r Route) Restrictions() (all []Restriction) {
	for _, s := range Settings {
		if r.keepsStrangersOut(s.Name) {
			all = append(all, Restriction{r.Pattern, s.Name})
		}
	}
	return all
}

func (r Route) keepsStrangersOut(setting string) bool {
	role := RoleOf(setting)
	if role < Closes || r.Value(setting) == "" || !Guards(setting, r.Value(setting)) {
		return false
	}
	var admitted []string
	switch role {
	case Selects:
		admitted = r.Settings[setting]
	case LogsIn:
		admitted = r.Settings["except"]
	}
	return slices.Contains(admitted, Off) || !MustParseClientSets(admitted).HasWholeFamily()
}

// Restrictions returns those that apply to the request.
func (d *Decision) Restrictions() (all []Restriction) {
	add := func(r *Route, setting string) {
		if r.keepsStrangersOut(setting) {
			all = append(all, Restriction{r.Pattern, setting})
		}
	}
	for _, l := range d.Logins {
		add(l.from, l.Setting())
	}
	for _, h := range slices.Concat(d.hits, d.pageHits) {
		isOwn := func(allow ClientSets) bool { return len(allow) > 0 && &allow[0] == &(*h.allow)[0] }
		if h.allow != nil && len(*h.allow) > 0 && slices.ContainsFunc(d.allows, isOwn) {
			add(&h.Route, "allow")
		}
		if h.action != nil && *h.action == d.Action {
			add(&h.Route, "status")
		}
	}
	return all
}
