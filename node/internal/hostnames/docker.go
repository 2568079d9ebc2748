package hostnames

import (
	"context"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// Docker passes the name of a stopped service to the host's resolver, which may fail instead of denying it. The next
// container then gets the service's address.

// dockerResolver is the DNS server of containers in a user-defined network.
const dockerResolver = "127.0.0.11"

// deathPoll is how often a slow lookup looks for dead replicas. Docker answers far sooner for a running container.
const deathPoll = time.Second

// lookupWhileAlive is lookupInCaches, but fails early if that removes a dead replica. By the end of a lookup that
// times out, another container could pass the checks at its address.
func (r *Resolver) lookupWhileAlive(ctx context.Context, name string, old answer, inDoubt bool) ([]netip.Addr, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for loops.Sleep(ctx, deathPoll) {
			if len(r.lastingAddrs(name, old)) < len(old.ofReplicas().addrs) {
				cancel()
			}
		}
	}()
	return r.lookupInCaches(ctx, name, old, inDoubt)
}

// lastingAddrs returns the addresses that a name keeps while its lookups fail. In Docker, dead replicas are not among
// them. Elsewhere they are, so that an app can restart during an outage of DNS.
func (r *Resolver) lastingAddrs(name string, old answer) []netip.Addr {
	if len(old.addrs) == 0 || !r.onlySpreads(name) || !r.isDockerName(name) {
		return old.addrs
	}
	rows := r.rowsOf(name)
	return slices.DeleteFunc(slices.Clone(old.ofReplicas().addrs), func(addr netip.Addr) bool {
		// A disabled row keeps no address, because no check would notice its end.
		mayLive := func(row mesh.Backend) bool { return row.Healthy && !r.cfg.IsDead(mesh.ReplicaID(row.ID, addr)) }
		return !slices.ContainsFunc(rows, mayLive)
	})
}

// isDockerName reports whether Docker itself would answer for the name if its container ran.
func (r *Resolver) isDockerName(name string) bool {
	if strings.Contains(name, ".") {
		return false
	}
	conf, _ := os.ReadFile(r.resolvConf) // Docker always provides the file, and changes it when the container joins a network
	for line := range strings.Lines(string(conf)) {
		if words := strings.Fields(line); len(words) > 1 && words[0] == "nameserver" {
			return words[1] == dockerResolver
		}
	}
	return false
}
