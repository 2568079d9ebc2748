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
