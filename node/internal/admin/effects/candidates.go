package effects

import (
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// This file finds the apps whose clients may notice a change, so that a comparison does not read the other sites.

// findChanged fills c.changed.
func (c *comparison) findChanged() {
	services := c.After.ServicesSince(c.Before)
	c.addCandidates(slices.Concat(services, slices.Collect(maps.Keys(c.hasOtherBackends)), c.appsWithOtherDenial()))
	c.addCandidates(slices.Concat(c.before.splits(), c.after.splits())) // any app at the default listener can turn them off
	for _, app := range services {
		c.addCandidates(c.After.Service(app).Routes.Targets()) // a site's change can make their --early-hints useless
	}
	movesEntryPoint := func(app string) bool {
		return !slices.Equal(c.before.wantedEntryPoints(app), c.after.wantedEntryPoints(app))
	}
	if slices.ContainsFunc(services, movesEntryPoint) {
		c.addNewOwners()
	}
	for _, app := range slices.Collect(maps.Keys(c.changed)) {
		if c.isTouched(app) {
			c.addCandidates(dispatch.Senders(c.After, app))
		}
	}
}

// isTouched reports whether the change concerns an app itself.
func (c *comparison) isTouched(app string) bool { return c.changed[app] || c.hasOtherDenial(app) }

// addCandidates adds apps to c.changed.
func (c *comparison) addCandidates(apps []string) {
	for _, app := range apps {
		if _, isKnown := c.changed[app]; isKnown {
			continue
		}
		if old, now := c.before.outline(app), c.after.outline(app); old.exists || now.exists || c.hasOtherDenial(app) {
			hasOtherCounts := c.hasOtherBackends[app] && c.before.backendsOf(app) != c.after.backendsOf(app)
			hasOtherService := !c.Before.OwnService(app).Equal(c.After.OwnService(app))
			c.changed[app] = old != now || hasOtherCounts || hasOtherService || c.before.Closed[app] != c.after.Closed[app]
		}
	}
}

// addNewOwners marks both apps of each entry point that passes from one to another.
func (c *comparison) addNewOwners() {
	owners := c.after.owners()
	for p, old := range c.before.owners() {
		if now, ok := owners[p]; ok && now != old {
			c.changed[old], c.changed[now] = true, true
		}
	}
}

// hasOtherDenial reports whether the client rules begin or cease to refuse all clients of an app. Rules that refuse only
// some clients do not change the outcome of a path.
func (c *comparison) hasOtherDenial(app string) bool {
	return c.rulesChanged && (c.before.denials.Of(app) == nil) != (c.after.denials.Of(app) == nil)
}

// appsWithOtherDenial returns the apps for which hasOtherDenial is true. An app may come twice.
func (c *comparison) appsWithOtherDenial() (apps []string) {
	if !c.rulesChanged {
		return nil
	}
	if c.hasOtherDenial("") { // it stands for each app without a rule of its own
		apps = c.after.names()
	}
	for _, r := range slices.Concat(c.Before.ClientRules, c.After.ClientRules) {
		if r.App != "" {
			apps = append(apps, r.App)
		}
	}
	return slices.DeleteFunc(apps, func(app string) bool { return !c.hasOtherDenial(app) })
}
