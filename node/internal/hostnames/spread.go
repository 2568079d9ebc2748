package hostnames

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	maxReplicas = 256 // of a row
	goneAfter   = 3   // answers "no such host" in a row, after which a name has no replicas, and no containers
)

// ofReplicas returns the answer with the addresses that count for a row that spreads. They have one family, so that
// a server with both is one backend. That is IPv4, unless lookup has left it out.
func (a answer) ofReplicas() answer {
	if a.denials == goneAfter { // another app may have the addresses by now
		a.addrs = nil
	} else if six := slices.IndexFunc(a.addrs, isIPv6); six > 0 {
		a.addrs = a.addrs[:six]
	}
	return a
}

// onlySpreads reports whether the name has rows, and all of them spread.
func (r *Resolver) onlySpreads(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.spreadNames[name] && !slices.ContainsFunc(r.wanted[name], func(b mesh.Backend) bool { return !b.Spread })
}

// spreadsClients reports whether a row spreads, and is in use.
func spreadsClients(row mesh.Backend) bool { return row.Spread && row.Routable() }

// learnFarLocked fills r.far from the ids that other POPs report.
func (r *Resolver) learnFarLocked() {
	if len(r.far) == 0 {
		return
	}
	for _, id := range r.cfg.Reported() {
		row, addr, _ := mesh.ParseReplicaID(id)
		if known, isFar := r.far[row]; isFar {
			r.far[row] = append(known, addr)
		}
	}
}

// spreadLocked returns the snapshot's backends, in which replicas take the place of their row.
func (r *Resolver) spreadLocked(snap, inUse *mesh.Snapshot) mesh.Backends {
	r.learnFarLocked()
	changes := map[string]*mesh.Backend{}
	for _, b := range r.replicasLocked(snap, inUse) {
		changes[b.Row] = nil
		changes[b.ID] = cmp.Or(changes[b.ID], &b) // an IPv6 address has several spellings
	}
	return snap.Backends.With(changes)
}

// replicasLocked returns all replicas.
func (r *Resolver) replicasLocked(snap, inUse *mesh.Snapshot) (all []mesh.Backend) {
	for row := range snap.Backends.Where(mesh.Named).All() {
		for _, addr := range r.replicaAddrsLocked(row, inUse) {
			b := *row
			b.Row, b.ID, b.Addr = row.ID, mesh.ReplicaID(row.ID, addr.Addr().WithZone("")), addr
			if _, isIDTaken := snap.Backend(b.ID); !isIDTaken {
				all = append(all, b)
			}
		}
	}
	taken := r.serversWithRowLocked(snap, all)
	return slices.DeleteFunc(all, func(b mesh.Backend) bool { return taken[server{b.App, b.At, b.Addr}] })
}

// replicaAddrsLocked returns the addresses of a row that spreads, and nil for other rows.
func (r *Resolver) replicaAddrsLocked(row *mesh.Backend, inUse *mesh.Snapshot) (all []netip.AddrPort) {
	if !mesh.Spreads(row) {
		return nil
	}
	addrs, isFar := r.far[row.ID]
	if !isFar {
		a, answered := r.answers[row.Host]
		if !answered {
			return addrsInUse(row, inUse)
		}
		addrs = a.ofReplicas().addrs
	}
	for _, addr := range addrs[:min(len(addrs), maxReplicas)] {
		all = append(all, netip.AddrPortFrom(addr, row.Addr.Port()))
	}
	return all
}

// server identifies a server of an app. A row replaces the replica that has the same one.
type server struct {
	app, at string
	addr    netip.AddrPort
}

// serversWithRowLocked returns the servers that have a row of their own, in the apps of the candidates. An expired
// row does not count unless it is disabled, so that a server whose agent has ended becomes a replica.
func (r *Resolver) serversWithRowLocked(snap *mesh.Snapshot, candidates []mesh.Backend) map[server]bool {
	apps, taken := map[string]bool{}, map[server]bool{}
	for i := range candidates {
		apps[candidates[i].App] = true
	}
	for b := range snap.Backends.OfApp(slices.Collect(maps.Keys(apps))...) {
		if agentHasEnded := b.Expired && b.Healthy; b.Deleted || agentHasEnded {
			continue
		}
		if b.Addr.IsValid() {
			taken[server{b.App, b.At, b.Addr}] = true
		} else if needsLookup(b) && !r.spreadNames[b.Host] { // a row with the replicas' name means no particular server
			taken[server{b.App, b.At, netip.AddrPortFrom(r.answers[b.Host].addrOf(b.ID), b.Addr.Port())}] = true
		}
	}
	return taken
}

// noReplicaErrorLocked returns why a row that spreads has no replica. It returns nil for a row behind other POPs,
// which stays in the snapshot: those can choose a replica for it.
func (r *Resolver) noReplicaErrorLocked(row *mesh.Backend) *mesh.FieldError {
	switch a := r.answers[row.Host].ofReplicas(); {
	case row.Through != "":
		return nil
	case len(a.addrs) == 0:
		return &mesh.FieldError{Field: "wg_ip", Message: a.describe(row.Host)}
	}
	return &mesh.FieldError{Field: "wg_ip", Message: "each address of " + row.Host + " has a row of its own, which replaces the replica"}
}
