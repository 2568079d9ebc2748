package ratelimit

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"
)

const (
	maxEntries = 2000        // in a report
	maxAhead   = time.Minute // a ban or lift that begins later than this is ignored
)

// Report is a message to other POPs. Its JSON travels between versions.
type Report struct {
	Limits []LimitReport               `json:"limits,omitempty"`
	Lifts  map[netip.Prefix]meshMillis `json:"lifts,omitempty"`

	Counter string `json:"-"` // the only POP that gets it; "": all that have a stream with this one
}

// LimitReport is the part of a report about one limit.
type LimitReport struct {
	SiteLimit
	Admitted map[netip.Addr]int32      `json:"admitted,omitempty"` // requests since the client was last reported
	Refused  []netip.Addr              `json:"refused,omitempty"`
	Bans     map[netip.Addr]meshMillis `json:"bans,omitempty"`    // their start
	FullAt   map[netip.Addr]meshMillis `json:"full_at,omitempty"` // of the buckets that a counter has announced
}

// of returns the part for a limit, and adds it if needed.
func (r *Report) of(limit *limitState) *LimitReport {
	i := slices.IndexFunc(r.Limits, func(l LimitReport) bool { return l.SiteLimit == limit.SiteLimit })
	if i < 0 {
		i = len(r.Limits)
		r.Limits = append(r.Limits, LimitReport{SiteLimit: limit.SiteLimit, Admitted: map[netip.Addr]int32{},
			Bans: map[netip.Addr]meshMillis{}, FullAt: map[netip.Addr]meshMillis{}})
	}
	return &r.Limits[i]
}

// SetMesh sets the number of POPs that count together, this one included, and how far mesh time is ahead of the
// times that the table gets.
func (t *Table) SetMesh(pops int, offset time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.pops, t.meshOffset = pops, offset
}

// Due returns a channel that has a value if News may have something.
func (t *Table) Due() <-chan struct{} { return t.due }

// News returns the bans that this POP has begun, and the requests that it has admitted, since the last call. If there
// are too many clients, those with the fewest requests wait until their next one.
func (t *Table) News(now time.Time) []Report {
	t.mu.Lock()
	defer t.mu.Unlock()
	reports := t.banReportsLocked(t.newBans, now)
	t.newBans = nil
	byCounter := map[string]*Report{}
	for _, k := range t.takeHeaviestLocked() {
		counter := t.counterLocked(k.client)
		r := cmp.Or(byCounter[counter], &Report{Counter: counter})
		byCounter[counter] = r
		b, interval := t.buckets[k], k.limit.Interval()
		owed := (b.fullAt - now.Sub(t.start) + interval - 1) / interval // the others have come back meanwhile
		if n := min(time.Duration(b.unreported), owed); n > 0 {
			r.of(k.limit).Admitted[k.client] = int32(n)
			b.unreported = 0
			t.buckets[k] = b
		}
		if b.refused {
			l := r.of(k.limit)
			l.Refused = append(l.Refused, k.client)
		}
		if counter == t.self {
			t.announceLocked(k, now)
		}
	}
	for counter, r := range byCounter {
		if isForSelf := counter != "" && counter == t.self; r.Limits != nil && !isForSelf {
			reports = append(reports, *r)
		}
	}
	return reports
}

// takeHeaviestLocked empties toReport, and returns the buckets with the most unreported requests.
func (t *Table) takeHeaviestLocked() []key {
	keys := slices.Collect(maps.Keys(t.toReport))
	if t.toReport = map[key]struct{}{}; len(keys) > maxEntries {
		slices.SortFunc(keys, func(a, b key) int { return cmp.Compare(t.buckets[b].unreported, t.buckets[a].unreported) })
	}
	return keys[:min(len(keys), maxEntries)]
}

// Standing returns all lifts and bans, for a POP that may have missed some.
func (t *Table) Standing(now time.Time) (reports []Report) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.lifts) > 0 {
		reports = append(reports, Report{Lifts: maps.Clone(t.lifts)})
	}
	return append(reports, t.banReportsLocked(slices.Collect(maps.Keys(t.bans)), now)...)
}

// banReportsLocked returns the bans of those clients that still have one.
func (t *Table) banReportsLocked(keys []key, now time.Time) (reports []Report) {
	for part := range slices.Chunk(slices.DeleteFunc(keys, func(k key) bool { return t.banLeftLocked(k, now) == 0 }), maxEntries) {
		var r Report
		for _, k := range part {
			r.of(k.limit).Bans[k.client] = t.bans[k]
		}
		reports = append(reports, r)
	}
	return reports
}

// Merge applies the report of another POP. It ignores the limits that are not among these, and invalid entries.
func (t *Table) Merge(r Report, limits map[SiteLimit]bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.relayLiftsLocked(t.liftLocked(r.Lifts, now))
	for _, l := range r.Limits {
		if limits[l.SiteLimit] {
			t.mergeLocked(t.stateLocked(l.SiteLimit), l, now)
		}
	}
}

func (t *Table) mergeLocked(limit *limitState, r LimitReport, now time.Time) {
	deepest := now.Sub(t.start) + time.Duration(t.pops+1)*limit.Period // each POP can have admitted one burst
	for client, n := range r.Admitted {
		if k := (key{limit, t.clientLocked(client).Addr()}); client.IsValid() && n > 0 {
			b := t.bucketLocked(k, now)
			b.fullAt = min(b.fullAt+time.Duration(min(int(n), 2*limit.Requests))*limit.Interval(), deepest)
			b.forgive(n)
			t.buckets[k] = b
			t.announceLocked(k, now)
		}
	}
	for client, fullAt := range r.FullAt {
		if client.IsValid() {
			t.mergeAnnouncedLocked(key{limit, t.clientLocked(client).Addr()}, fullAt, deepest, now)
		}
	}
	for _, client := range r.Refused {
		if b, exists := t.buckets[key{limit, client}]; exists {
			b.refused = true
			t.buckets[key{limit, client}] = b
		}
	}
	for client, began := range r.Bans {
		k, age := key{limit, t.clientLocked(client).Addr()}, t.sinceLocked(began, now)
		if isValid := client.IsValid() && age > -maxAhead && age < limit.Ban; isValid && t.addBanLocked(k, began) {
			t.relayBanLocked(k)
		}
	}
}
