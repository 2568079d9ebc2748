package nameserver

import (
	"sync/atomic"
	"time"
)

// TTLs are in seconds. The longer an answer has been the same, the longer clients may cache it:
// for that time divided by ttlDivisor, but at least minTTL and at most maxTTL.
const (
	minTTL           = 5
	maxTTL           = 30
	ttlDivisor       = 4
	standingInterval = 250 * time.Millisecond // between two checks of which backends take connections
)

// answerAge records since when the answer for a name has been the same.
type answerAge struct {
	contentHash       uint64        // of the index entry
	unchangedSince    atomic.Int64  // Unix ns
	lastStanding      atomic.Uint64 // the last result of Mesh.Standing
	standingCheckedAt atomic.Int64  // Unix ns; 0 if never checked
}

func newAnswerAge(contentHash uint64, now time.Time) *answerAge {
	a := &answerAge{contentHash: contentHash}
	a.unchangedSince.Store(now.UnixNano())
	return a
}

// ttl returns the TTL of an answer in seconds. standing calls Mesh.Standing; it is nil if the
// answer does not depend on which backends take connections.
func (a *answerAge) ttl(now time.Time, standing func() uint64) uint32 {
	nowNanos := now.UnixNano()
	if checkedAt := a.standingCheckedAt.Load(); standing != nil && nowNanos-checkedAt >= int64(standingInterval) && a.standingCheckedAt.CompareAndSwap(checkedAt, nowNanos) {
		if current := standing(); a.lastStanding.Swap(current) != current && checkedAt != 0 {
			a.unchangedSince.Store(nowNanos)
		}
	}
	unchanged := time.Duration(nowNanos - a.unchangedSince.Load())
	return uint32(min(max(unchanged/time.Second/ttlDivisor, minTTL), maxTTL))
}
