package meshwide

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/escrow"
)

// homeTimeout is more than it takes to replace a home that has failed.
const homeTimeout = 2 * escrow.Lease

// trackHomesLocked notes the replicas without a home. A backend gets its first one only when all POPs know its id,
// and the id of a replica depends on each POP's DNS.
func (c *EscrowClient) trackHomesLocked(needs []route.Need, now time.Time) {
	before := c.withoutHome
	c.withoutHome = map[string]time.Time{}
	for _, n := range needs {
		if row, _, isReplica := mesh.ParseReplicaID(n.Backend); isReplica && !c.rights.HasHome(n.Backend) {
			c.withoutHome[row] = cmp.Or(before[row], now)
		}
	}
}

// Faults returns a fault for each row with a replica to which no POP grants rights. A nil EscrowClient has none.
func (c *EscrowClient) Faults() (faults []mesh.Fault) {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, row := range slices.Sorted(maps.Keys(c.withoutHome)) {
		if time.Since(c.withoutHome[row]) > homeTimeout {
			f := mesh.NewFault("", "", "strict_limits keeps clients from replicas of "+row+
				": all POPs must answer, support --spread and resolve its name to the same addresses; if their DNS differs, use --pop")
			f.POP = c.router.Snapshot().Self.Node
			faults = append(faults, f)
		}
	}
	return faults
}
