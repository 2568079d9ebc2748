package route

import (
	"math"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Target is a backend that may be picked. The values that a pick compares lie side by side.
type Target struct {
	Backend   *mesh.Backend
	Slot      *Slot
	demand    *demand
	capacity  float64 // soft_limit·weight
	hardLimit int64   // hard_limit, 0 if there is none
	meshLimit int64   // hard_limit less the margin, for the connections of all POPs
	weight    uint32  // at least 1
	appSlots  int32   // the hard limits of its app together, up to manySlots
	strict    bool    // a connection needs a right

	isCountedAtPOP bool // see dispatch.IsCountedAtPOP
}

const unlimited = math.MaxInt64

// Reserve counts one more connection on the backend, and returns false if it is full.
// Each reserved place is given back once, with Slot.Release. Retention is the share of the
// other POPs' reported connections that are taken to be open still.
func (t *Target) Reserve(retention float64) bool {
	if t.Slot.strict {
		return t.Slot.reserveRight(t.hardLimit > 0)
	}
	return t.Slot.reserve(t.limit(retention))
}

// limit returns how many connections this POP may have with the backend, beside those
// of the other POPs.
func (t *Target) limit(retention float64) int64 {
	if t.hardLimit == 0 {
		return unlimited
	}
	peers, besideLinks := t.Slot.peerConnections.Load(), t.hardLimit-t.Slot.readUsage().linkSlots.Held()
	if peers == 0 {
		return besideLinks
	}
	return min(besideLinks, int64(math.Ceil(float64(t.meshLimit)-retention*float64(peers))))
}

// capacityAt returns the capacity, which is lower for a while after a backend came back:
// a cache or a pool of threads has to warm up.
func (t *Target) capacityAt(now time.Time) float64 {
	since := t.Slot.health.RecoveredAt()
	if since == 0 {
		return t.capacity
	}
	up := now.UnixNano() - since
	if up >= int64(slowStart) {
		return t.capacity
	}
	return t.capacity * max(0.1, float64(up)/float64(slowStart))
}
