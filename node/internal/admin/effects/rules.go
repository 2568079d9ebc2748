package effects

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// compareRules reports the client rules that begin or end.
func (c *comparison) compareRules() {
	old, now := c.before.rules(), c.after.rules()
	remaining := access.New(c.After.ClientRules, c.after.pop.Now)
	for _, text := range slices.Sorted(maps.Keys(old)) {
		if _, stays := now[text]; stays {
			continue
		}
		r := old[text]
		client := cmp.Or(r.Clients.Network.Addr(), netip.IPv4Unspecified())
		next := remaining.Find(client, r.App, func(netip.Addr) string { return r.Clients.Country })
		isException := r.Allow && !meshwide.IsBroad(r.Clients) && next != nil && !next.Allow
		if isException && (next.Clients != r.Clients || next.App != r.App) { // not if a denial replaces it
			c.say(true, "the rule that %s is gone, so the rule that %s refuses these clients", text, ruleOf(*next))
		} else {
			c.say(false, "the rule that %s is gone", text)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(now)) {
		if _, existed := old[text]; !existed {
			c.say(false, "a rule now %s", text)
		}
	}
	c.compareBroadRules()
}

// compareBroadRules warns if the rules for all clients, for 0.0.0.0/0 and for ::/0 decide differently at an app.
func (c *comparison) compareBroadRules() {
	apps := map[string]bool{}
	broad := func(s *state) *access.Rules {
		rules := slices.DeleteFunc(slices.Clone(s.ClientRules), func(r mesh.ClientRule) bool { return !meshwide.IsBroad(r.Clients) })
		for _, r := range rules {
			apps[r.App] = true
		}
		return access.New(rules, s.pop.Now)
	}
	old, now := broad(c.before), broad(c.after)
	isFirst := len(apps) > 0 && len(c.before.names()) == 0
	for _, app := range slices.Sorted(maps.Keys(apps)) {
		where := "app " + app
		if app == "" {
			where = "every app without such a rule of its own"
		}
		lacksEntrance := c.before.entrances(app) == nil || c.after.entrances(app) == nil
		isUnreached := app != "" && lacksEntrance
		if isFirst || isUnreached {
			continue // it has no clients that could notice
		}
		was, is := deniedFamilies(old, app), deniedFamilies(now, app)
		if opened := was &^ is; opened != 0 {
			c.say(true, "%s is now open to all %s that no other rule denies", where, familyNames[opened])
		}
		if closed := is &^ was; closed != 0 && c.after.denials.Of(app) == nil { // otherwise comparePaths has warned
			c.say(true, "%s now refuses all %s that no other rule allows", where, familyNames[closed])
		}
	}
}

// familyNames is indexed by a set of address families: 1 for IPv4, and 2 for IPv6.
var familyNames = [...]string{1: "IPv4 clients", 2: "IPv6 clients", 3: "clients"}

// deniedFamilies returns the set of address families that broad rules deny at an app.
func deniedFamilies(broad *access.Rules, app string) (set int) {
	for i, client := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		if r := broad.Find(client, app, nil); r != nil && !r.Allow {
			set |= 1 << i
		}
	}
	return set
}

// rules returns the client rules that are in force, by ruleOf.
func (s *state) rules() map[string]mesh.ClientRule {
	all := map[string]mesh.ClientRule{}
	for _, r := range s.ClientRules {
		if r.Until.IsZero() || s.pop.Now.Before(r.Until) {
			all[ruleOf(r)] = r
		}
	}
	return all
}

// ruleOf returns a text such as "denies BR at app web".
func ruleOf(r mesh.ClientRule) string {
	verb, where := "denies ", " at every app"
	if r.Allow {
		verb = "allows "
	}
	if r.App != "" {
		where = " at app " + r.App
	}
	return verb + r.Clients.String() + where
}
