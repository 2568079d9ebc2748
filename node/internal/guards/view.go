package guards

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// guard is a setting that keeps strangers out. It stays the same guard if only its users or networks change.
type guard struct {
	app      string // that has the setting; "" for a client rule of all apps
	name     string
	families families // of the strangers that it keeps out
}

const onLoopback = "the loopback listener"

func (g guard) String() string { return g.name + " of " + cmp.Or(g.app, "all apps") }

// families is a set of address families.
type families uint8

const (
	ipv4 families = 1 << iota
	ipv6
	bothFamilies = ipv4 | ipv6
)

func familiesOf(guards []guard) (all families) {
	for _, g := range guards {
		all |= g.families
	}
	return all
}

// view has the guards and listeners of one snapshot.
type view struct {
	*mesh.Snapshot
	nonePrivate *mesh.Snapshot // in which dispatch also follows the ways that --private blocks
	pop         POP
	hasBackends func(app string) bool
	rules       []mesh.ClientRule // the broad ones that are in force
	ruleIndex   *access.Rules
	byApp       map[string][]guard // the results of guardsOf
}

func newView(snap *mesh.Snapshot, pop POP, hasBackends func(string) bool) *view {
	v := &view{Snapshot: snap, nonePrivate: new(*snap), pop: pop, hasBackends: hasBackends, byApp: map[string][]guard{}}
	v.nonePrivate.Closed = nil
	v.rules = slices.DeleteFunc(meshwide.InForce(broadRules(snap), pop.Now), func(r mesh.ClientRule) bool {
		return !r.Until.IsZero() && !pop.Now.Before(r.Until)
	})
	v.ruleIndex = access.New(v.rules, pop.Now)
	return v
}

// broadRules returns the client rules for all clients, or for a whole address family.
func broadRules(snap *mesh.Snapshot) (all []mesh.ClientRule) {
	for i := range snap.ClientRules {
		if r := &snap.ClientRules[i]; meshwide.IsBroad(r.Clients) {
			all = append(all, *r)
		}
	}
	return all
}

func (v *view) hasService(app string) bool { return v.Service(app).Mode != "" }

// guardsOf returns all guards that an app has, also those that others hide.
func (v *view) guardsOf(app string) []guard {
	all, isKnown := v.byApp[app]
	if isKnown {
		return all
	}
	all = append(append(v.private(app), v.maintenance(app)...), v.loopback(app)...)
	for _, route := range v.Service(app).Routes {
		for _, r := range route.Restrictions() {
			all = append(all, routeGuard(app, r))
		}
	}
	for i := range v.rules {
		if r := &v.rules[i]; r.App == app && !r.Allow {
			all = append(all, ruleGuard(r, ipv4), ruleGuard(r, ipv6))
		}
	}
	v.byApp[app] = all
	return all
}

func (v *view) private(app string) []guard {
	if v.Closed[app] == "" {
		return nil
	}
	return []guard{{app, "the setting --private", bothFamilies}}
}

func (v *view) maintenance(app string) []guard {
	if s := v.Service(app); !s.Maintenance || httproute.MustParseClientSets(s.MaintenanceExcept).HasWholeFamily() {
		return nil
	}
	return []guard{{app, "the maintenance", bothFamilies}}
}

func (v *view) loopback(app string) []guard {
	if all := v.listeners(app); all == nil || slices.ContainsFunc(all, listener.isPublic) {
		return nil
	}
	return []guard{{app, onLoopback, bothFamilies}}
}

// denials returns the client rules that refuse the strangers of each address family at an app.
func (v *view) denials(app string) (all []guard) {
	if r := v.ruleIndex.Find(netip.IPv4Unspecified(), app, nil); r != nil && !r.Allow {
		all = append(all, ruleGuard(r, ipv4))
	}
	if r := v.ruleIndex.Find(netip.IPv6Unspecified(), app, nil); r != nil && !r.Allow {
		all = append(all, ruleGuard(r, ipv6))
	}
	return all
}

func ruleGuard(r *mesh.ClientRule, family families) guard {
	return guard{r.App, fmt.Sprintf(`the client rule "deny %s"`, r.Clients), family}
}

func routeGuard(site string, r httproute.Restriction) guard {
	return guard{site, "the setting --" + strings.ReplaceAll(r.Setting, "_", "-") + " of the route " + r.Pattern.String(), bothFamilies}
}

// listener is where the clients of a site connect. Host names do not count.
type listener struct {
	addr      string // "" for the default listener if only other POPs may have one
	isDefault bool
}

func (l listener) isPublic() bool { return !mesh.IsLoopbackListener(l.addr) }

// covers reports whether every client of another listener can connect to l.
func (l listener) covers(other listener) bool {
	return l == other || !l.isDefault && !other.isDefault && l.addr == ":"+netx.Port(other.addr)
}

func addsPublicListener(before, after []listener) bool {
	return slices.ContainsFunc(after, func(l listener) bool {
		return l.isPublic() && !slices.ContainsFunc(before, func(old listener) bool { return old.covers(l) })
	})
}

// listeners returns those of a site, also if it is private.
func (v *view) listeners(site string) (all []listener) {
	for _, addr := range slices.Concat(v.Service(site).Listen, v.ClosedListen[site]) {
		all = append(all, listener{addr: addr})
	}
	if !v.hasService(site) && !v.hasBackends(site) {
		return all
	}
	if v.pop.Listen != "" && dispatch.AtDefault(v.Snapshot, v.pop.App, site) {
		return append(all, listener{addr: v.pop.Listen, isDefault: true})
	}
	if dispatch.AtDefault(v.Snapshot, "", site) {
		return append(all, listener{isDefault: true})
	}
	return all
}
