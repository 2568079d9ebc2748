package meshfile

import (
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// targetsOf returns the apps that the routes of other services lead to.
func targetsOf(sites map[string]*entry) map[string]bool {
	targets := map[string]bool{}
	for _, site := range sites {
		for _, app := range routesOf(site.values[routesKey]).Targets() {
			if app != site.name {
				targets[app] = true
			}
		}
	}
	return targets
}

// needsRouted reports whether a target with these keys has no listener and is not private.
func needsRouted(given values) bool {
	v := serviceSection.filled(given.withDefaults(values{"routed": on}))
	return v["listen"] == nil && v["private"] == nil
}

// deriveRouted gives the targets of routes the option routed, as "route set" does. It adds an entry for a target that the
// file lacks, so that Config.Prune does not remove it.
func (f *File) deriveRouted(current []*entry, prune bool) {
	listed, after := byName(f.entries[serviceSection]), byName(current)
	maps.DeleteFunc(after, func(_ string, e *entry) bool { return prune && e.exists })
	maps.Copy(after, listed)
	for _, app := range slices.Sorted(maps.Keys(targetsOf(listed))) {
		if listed[app] != nil {
			continue
		}
		e := &entry{name: app, values: values{}}
		if old := after[app]; old != nil {
			e.values = serviceSection.allKeys(old.values)
			delete(e.values, "routed")
		}
		if needsRouted(e.values) {
			f.entries[serviceSection] = append(f.entries[serviceSection], e)
		}
	}
	targets := targetsOf(after)
	for _, e := range f.entries[serviceSection] {
		e.isTarget = targets[e.name]
		if e.isTarget && needsRouted(e.values) {
			e.values = e.values.withDefaults(values{"routed": on})
		}
		if e.isTarget && e.values[statelessKey] != nil { // it reads HTTP even without the option routed
			e.values = e.values.withDefaults(values{"retry": on})
		}
	}
}

// dropOffSwitches makes a switch that is off a missing one, unless the service could inherit it.
func dropOffSwitches(wanted, old *entry) {
	inherits := (wanted.isTarget || wanted.values["routed"] != nil) && wanted.values["http"] == nil
	for _, key := range dispatch.Switches {
		if wanted.values[key] == off && old.values[key] != off && !inherits {
			wanted.values[key] = nil
		}
	}
}
