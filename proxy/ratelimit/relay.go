package ratelimit

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// In a large mesh a POP reaches only its neighbours, so each one passes on the bans, lifts and announced buckets that
// were new to it (flooding). It passes on only what it has stored, and each entry once. So nothing circles, and invalid entries stop
// at the first POP.

// relayQueue holds what was not passed on yet. Guarded by Table.mu.
type relayQueue struct {
	bans    map[key]struct{}
	buckets map[key]meshMillis // when each is full again
	lifts   map[netip.Prefix]meshMillis
	// forgotten is the time of the latest lift that the table has removed. An earlier one may only look new.
	forgotten meshMillis
}

func (t *Table) relayBanLocked(k key) {
	if len(t.relay.bans) < maxBans {
		t.relay.bans[k] = struct{}{}
		loops.Wake(t.relayDue)
	}
}

func (t *Table) relayLiftsLocked(lifts map[netip.Prefix]meshMillis) {
	for network, at := range lifts {
		if at > t.relay.forgotten && len(t.relay.lifts) < maxLifts {
			t.relay.lifts[network] = at
			loops.Wake(t.relayDue)
		}
	}
}

// forgetLiftsLocked removes the lifts up to a time.
func (t *Table) forgetLiftsLocked(until meshMillis) {
	t.relay.forgotten = max(t.relay.forgotten, until)
	maps.DeleteFunc(t.lifts, func(_ netip.Prefix, at meshMillis) bool { return at <= until })
}

// RelayDue returns a channel that has a value if TakeRelayed may have something.
func (t *Table) RelayDue() <-chan struct{} { return t.relayDue }

// TakeRelayed returns the lifts and bans that Merge has added since the last call, and the announced buckets.
func (t *Table) TakeRelayed(now time.Time) (reports []Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.relay.lifts) > 0 {
		reports = append(reports, Report{Lifts: maps.Clone(t.relay.lifts)})
	}
	reports = append(reports, t.banReportsLocked(slices.Collect(maps.Keys(t.relay.bans)), now)...)
	if len(t.relay.buckets) > 0 {
		var r Report
		for k, fullAt := range t.relay.buckets {
			r.of(k.limit).FullAt[k.client] = fullAt
		}
		reports = append(reports, r)
	}
	clear(t.relay.buckets)
	clear(t.relay.lifts)
	clear(t.relay.bans)
	return reports
}
