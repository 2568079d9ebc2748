package hostnames

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
)

// Several DNS caches behind one address disagree until the last has expired, and each lookup reaches a random one.
// A replica that came and went with each answer would lose its sessions.

const (
	maxRepeats    = 10          // further lookups for a missing replica; all miss one of two caches once in 1,024 times
	repeatTimeout = time.Second // for all of them; only one fits if the server drops questions for IPv6 (see ipv6Wait)
)

// lookupInCaches is like lookup, but repeats it while a replica that may have sessions is missing. It returns the
// addresses of all answers.
func (r *Resolver) lookupInCaches(ctx context.Context, name string, old answer, inDoubt bool) ([]netip.Addr, error) {
	addrs, err := r.lookup(ctx, name, old, inDoubt)
	if err != nil && !errors.Is(err, errNoHost) {
		return nil, err
	}
	expected := r.addrsWithSessions(name, old, inDoubt)
	isMissing := func(addr netip.Addr) bool { return !slices.Contains(addrs, addr) }
	ctx, cancel := context.WithTimeout(ctx, repeatTimeout)
	defer cancel()
	for range maxRepeats {
		if ctx.Err() != nil || !slices.ContainsFunc(expected, isMissing) {
			break
		}
		if more, failure := r.lookup(ctx, name, old, inDoubt); failure == nil {
			addrs = append(addrs, more...)
			slices.SortFunc(addrs, netip.Addr.Compare)
			addrs, err = slices.Compact(addrs), nil
		}
	}
	return addrs, err
}

// addrsWithSessions returns the addresses of a name that an affinity cookie or key may point to. Those of other POPs count
// only if inDoubt is set, as after a new verdict, because their DNS may differ for good.
func (r *Resolver) addrsWithSessions(name string, old answer, inDoubt bool) []netip.Addr {
	r.mu.Lock()
	defer r.mu.Unlock()
	var rows []string
	for _, row := range r.wanted[name] {
		if spreadsClients(row) && r.sessionApps[row.App] {
			rows = append(rows, row.ID)
		}
	}
	if rows == nil {
		return nil
	}
	addrs := slices.Clone(old.ofReplicas().addrs)
	if !inDoubt {
		return addrs
	}
	for _, id := range r.cfg.Reported() {
		if row, addr, _ := mesh.ParseReplicaID(id); slices.Contains(rows, row) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// appsWithSessions returns the apps whose clients can have an affinity cookie or key, also by a route, --to or --fallback.
func appsWithSessions(snap *mesh.Snapshot) map[string]bool {
	apps := map[string]bool{}
	for i := range snap.Services {
		if !bindsSessions(snap.Services[i]) {
			continue
		}
		for _, way := range dispatch.All(snap, &snap.Services[i]) {
			hasSessions := bindsSessions(way.Options())
			for _, app := range way.Apps {
				apps[app.Name] = apps[app.Name] || hasSessions
			}
		}
	}
	return apps
}

func bindsSessions(s mesh.Service) bool { return s.AffinityCookie || s.AffinityKey != "" }
