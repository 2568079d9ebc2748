package ratelimit

import (
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// In a large mesh a POP cannot send its counts to all others. It sends those of a client to one POP, the client's
// counter. That floods the state of each bucket that is half empty. Most clients stay far below a limit, and cause no flood.

const (
	// counterCount is the number of counters. Each POP needs a stream to each of them.
	counterCount = 8
	// announceSteps is how often a counter announces a bucket at most, while a client uses as much as the limit.
	announceSteps = 16
	// maxRelayedBuckets limits a call of TakeRelayed, so that very many clients at their limit cannot fill the streams.
	maxRelayedBuckets = 250
)

// Counters returns the counters among some POPs, by rendezvous hashing. All releases must agree on them.
func Counters(pops []string) []string {
	counters := make([]string, counterCount)
	for i := range counters {
		highest := 0.0
		for _, name := range pops {
			if score := mesh.Score(uint64(i), name, 1); score > highest {
				counters[i], highest = name, score
			}
		}
	}
	return counters
}

// SetCounters sets the result of Counters and the name of this POP. Without counters, all POPs get all counts.
func (t *Table) SetCounters(self string, counters []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.self, t.counters = self, counters
}

// counterLocked returns the counter of a client, or "" if there are none.
func (t *Table) counterLocked(client netip.Addr) string {
	if len(t.counters) == 0 {
		return ""
	}
	return t.counters[mesh.HashAddress(client)%uint64(len(t.counters))]
}

// announceLocked floods a bucket for which this POP counts, if it is half empty and has changed enough.
func (t *Table) announceLocked(k key, now time.Time) {
	b := t.buckets[k]
	fullAt := t.millisLocked(t.start.Add(b.fullAt))
	isHalfEmpty := b.fullAt-now.Sub(t.start) >= k.limit.Period/2
	hasChanged := fullAt > b.announced && int64(fullAt-b.announced) >= k.limit.Period.Milliseconds()/announceSteps
	if len(t.counters) > 0 && isHalfEmpty && hasChanged {
		t.relayBucketLocked(k, fullAt)
	}
}

// mergeAnnouncedLocked applies a bucket that a counter has announced, and passes it on if that is news. It empties the
// bucket at most down to deepest.
func (t *Table) mergeAnnouncedLocked(k key, fullAt meshMillis, deepest time.Duration, now time.Time) {
	left := -t.sinceLocked(fullAt, now)
	if isValid := left > 0 && left <= deepest-now.Sub(t.start)+maxAhead; !isValid || fullAt <= t.buckets[k].announced {
		return
	}
	b := t.bucketLocked(k, now)
	if used := now.Sub(t.start) + min(left, deepest-now.Sub(t.start)) - b.fullAt; used > 0 {
		b.fullAt += used
		b.forgive(int32(min(used/k.limit.Interval(), time.Duration(k.limit.Requests))))
	}
	t.buckets[k] = b
	t.relayBucketLocked(k, fullAt)
}

// relayBucketLocked queues a bucket for the neighbours. If too many wait, its next arrival tries again.
func (t *Table) relayBucketLocked(k key, fullAt meshMillis) {
	if len(t.relay.buckets) >= maxRelayedBuckets {
		return
	}
	b := t.buckets[k]
	b.announced = fullAt
	t.buckets[k], t.relay.buckets[k] = b, fullAt
	loops.Wake(t.relayDue)
}
