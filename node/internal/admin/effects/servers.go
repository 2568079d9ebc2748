package effects

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// serverOf identifies the program behind a backend. It stays the same if the backend gets another ID or app, or TLS.
func serverOf(b *mesh.Backend) mesh.Endpoint {
	e := b.RowEndpoint()
	if e.Transport.IsTLS() {
		e.Transport = mesh.Transport{}
	}
	return e
}

// compareServers warns if a server comes to another app, and that opens it.
func (c *comparison) compareServers() {
	type move struct{ from, to string }
	var moves []move
	ids := map[move][]string{}
	apps := map[mesh.Endpoint][]string{} // the first ones that the server of an arrival had before
	arrivals := c.arrivals()
	if len(arrivals) == 0 {
		return
	}
	for _, b := range arrivals {
		apps[serverOf(b)] = nil
	}
	for _, b := range c.backendsAtHostsOf(arrivals) {
		if list, isArrival := apps[serverOf(b)]; isArrival && !b.Deleted && len(list) < maxNames {
			apps[serverOf(b)] = slices.Compact(append(list, b.App))
		}
	}
	for _, b := range arrivals {
		if from := apps[serverOf(b)]; len(from) > 0 && !slices.ContainsFunc(from, func(app string) bool { return !c.opens(app, b.App) }) {
			m := move{from[0], b.App}
			if ids[m] = append(ids[m], b.ID); len(ids[m]) == 1 {
				moves = append(moves, m)
			}
		}
	}
	for _, m := range moves {
		c.say(true, "the backend %s is now open at %s, as a part of %s; its address belonged to %s",
			join(ids[m]), join(c.after.entrances(m.to)), subject(m.to), subject(m.from))
	}
}

// backendsAtHostsOf returns the backends that had the IP address or the host name of one of these before the change.
func (c *comparison) backendsAtHostsOf(arrivals []*mesh.Backend) (all []*mesh.Backend) {
	ips, names := map[netip.Addr]bool{}, map[string]bool{}
	for _, b := range arrivals {
		if b.Host != "" {
			names[b.Host] = true
		} else {
			ips[b.Addr.Addr()] = true
		}
	}
	for ip := range ips {
		all = slices.AppendSeq(all, c.Before.AtIP(ip))
	}
	if len(names) > 0 {
		all = slices.AppendSeq(all, c.Before.Where(mesh.Named))
	}
	slices.SortFunc(all, func(a, b *mesh.Backend) int { return cmp.Compare(a.ID, b.ID) })
	return slices.Compact(all)
}

// arrivals returns the backends that the change adds to an app.
func (c *comparison) arrivals() (all []*mesh.Backend) {
	add := func(b *mesh.Backend) {
		old, existed := c.Before.Backend(b.ID)
		if !b.Deleted && !c.isAgents(b) && (!existed || old.Deleted || old.App != b.App || serverOf(old) != serverOf(b)) {
			all = append(all, b)
		}
	}
	for _, b := range c.After.Backends.Since(c.Before.Backends) {
		if b != nil {
			add(b)
		}
	}
	for i := range c.After.Left {
		add(&c.After.Left[i])
	}
	return all
}

// opens reports whether a server becomes public, or joins the default listener, if it moves between these apps.
func (c *comparison) opens(from, to string) bool {
	old, now := c.before.entrances(from), c.after.entrances(to)
	if from == to || old == nil && !c.before.app(from).hasService && c.Before.Closed[from] == "" { // as when a misspelt app is corrected
		return false
	}
	isDefault := func(p entryPoint) bool { return p.isDefault }
	return slices.ContainsFunc(now, isDefault) && !slices.ContainsFunc(old, isDefault) ||
		slices.ContainsFunc(now, entryPoint.isPublic) && !slices.ContainsFunc(old, entryPoint.isPublic)
}

// entrances returns the places of an app, and those of the services that send clients to it.
func (s *state) entrances(app string) []entryPoint {
	if s.Closed[app] != "" {
		return nil
	}
	all := s.entryPoints(app)
	for _, site := range dispatch.Senders(s.Snapshot, app) {
		all = append(all, without(s.entryPoints(site), all)...)
	}
	return all
}
