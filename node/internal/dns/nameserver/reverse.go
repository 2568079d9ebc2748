package nameserver

import (
	"cmp"
	"net/netip"
	"slices"
)

// maxReverseNames is the maximum number of PTR records of an address.
const maxReverseNames = 8

// isReverse reports whether a name is below a reverse zone.
func (x *index) isReverse(name string) bool {
	return slices.ContainsFunc(x.zones[1:], func(z *zone) bool { return z.contains(name) && name != z.name })
}

// addReverseNames adds the PTR records of the POPs and devices in the overlay.
func (x *index) addReverseNames() {
	addName := func(a netip.Addr, target string, isPOP bool) {
		name := reverseName(a)
		if target == "" || !x.isReverse(name) {
			return
		}
		e := x.names[name]
		if e == nil || e.kind == emptyNonTerminal {
			e = &entry{kind: staticRecords}
			x.add(name, e)
		}
		if len(e.names) < maxReverseNames && !slices.Contains(e.names, target) {
			e.names = append(e.names, target)
		}
		if isPOP {
			e.pops = len(e.names)
		}
	}
	for _, p := range x.roster.POPs {
		for _, a := range p.Overlay {
			addName(a, x.nameOf(p.Node, wordPOPs), true)
		}
	}
	for _, d := range x.roster.Devices {
		for _, a := range d.Addrs {
			addName(a, x.nameOf(d.Name, wordPeers), false)
		}
	}
}

// withReverseNamesOfBackends returns the entry of a reverse name with those of its backends. own may be nil. Names of
// POPs come first, then names of backends, then names of devices. The entry is as old as its youngest part.
func (x *index) withReverseNamesOfBackends(name string, own *entry) *entry {
	e := *cmp.Or(own, &entry{})
	var backends []string
	for part := range x.rows.at(pathOf(name)) {
		if len(backends) == maxReverseNames {
			break
		}
		if target := x.nameOf(part.owner, wordBackends); target != "" {
			backends = append(backends, target)
			if e.age == nil || part.age.unchangedSince.Load() > e.age.unchangedSince.Load() {
				e.age = part.age
			}
		}
	}
	if backends == nil {
		return own
	}
	names := slices.Concat(e.names[:e.pops], backends, e.names[e.pops:])
	e.kind, e.names = staticRecords, names[:min(len(names), maxReverseNames)]
	return &e
}

// nameOf returns the name of a POP, device or backend below a reserved word, or "" if something else has
// that name.
func (x *index) nameOf(text, word string) (name string) {
	for _, form := range forms(text) {
		full := form + "." + word + "." + x.domain()
		if e := x.find(full); e != nil && e.owner == text {
			name = full
		}
	}
	return name
}
