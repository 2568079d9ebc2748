// Package ratelimit counts the requests of each client for the rate limits of routes, and holds the bans.
//
//	t := ratelimit.NewTable(now)
//	wait := t.Take(ratelimit.Request{App: "web", Client: addr, Method: "POST"}, limits, now) // 0: it may pass
//	report := t.News(now) // for the other POPs, when t.Due() says so
//	t.Merge(report, now)  // of another POP
//
// Each client has a bucket for each limit. It holds RateLimit.Requests, and refills evenly over RateLimit.Period (GCRA).
// The requests that other POPs have admitted are taken from it too, so it can go into debt (report.go). A client
// that keeps trying is banned (bans.go). In a large mesh, POPs pass bans on (relay.go), and a few count for
// all (counters.go).
//
// A POP decides alone and at once. Memory is bounded: a new client replaces one whose bucket is nearly full, so a
// flood of addresses gets no client refused. The package has no clock and does no I/O.
package ratelimit

import (
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

// Bounds of one POP. docs/reference/routes.md states them.
const (
	maxBuckets = 1 << 16
	maxBans    = 10_000
	maxLifts   = 1000
	maxDue     = 4 * maxEntries // buckets that wait to be reported
)

// evictionSample is the number of buckets of which the fullest makes room for a new one.
const evictionSample = 8

// SiteLimit is a limit with the app of its site.
type SiteLimit struct {
	App string `json:"app"`
	httproute.RateLimit
}

func (l SiteLimit) hasRouteOf(other SiteLimit) bool {
	return l.App == other.App && l.Route == other.Route
}

// Request is a request to a site.
type Request struct {
	App, Method string
	Client      netip.Addr
	Visitor     string // the client that a proxy names which is no trusted forwarder, or ""
	NoBan       bool   // its refusal does not count toward a ban
}

// Table has the buckets and bans of a POP. It is safe for concurrent use.
type Table struct {
	start    time.Time
	due      chan struct{}
	relayDue chan struct{}

	mu          sync.Mutex
	prefix      [2]int        // the bits of an IPv4 and an IPv6 address that make a client
	pops        int           // that count together, with this one
	self        string        // name of this POP
	counters    []string      // see Counters; empty in a small mesh
	meshOffset  time.Duration // from the callers' clock to mesh time
	limits      map[SiteLimit]*limitState
	buckets     map[key]bucket
	toReport    map[key]struct{} // buckets with enough unreported requests
	bans        map[key]meshMillis
	lifts       map[netip.Prefix]meshMillis
	liftLengths []int // of the networks in lifts
	newBans     []key
	relay       relayQueue
}

type limitState struct {
	SiteLimit
	crowd crowd
}

type key struct {
	limit  *limitState
	client netip.Addr // the first address of its prefix
}

type bucket struct {
	fullAt     time.Duration // since Table.start
	announced  meshMillis    // the latest fullAt that this POP has sent to its neighbours
	unreported int32         // requests that this POP has admitted
	turns      int32         // refused requests minus the admitted ones after them
	excess     int32         // the same, without the refusals with NoBan
	refused    bool          // a POP has refused the client since the bucket was last full
}

// forgive takes admitted requests off the refused ones.
func (b *bucket) forgive(admitted int32) {
	b.turns, b.excess = max(b.turns-admitted, 0), max(b.excess-admitted, 0)
}

// NewTable returns an empty table. now must not be after any time that is passed later.
func NewTable(now time.Time) *Table {
	return &Table{start: now, due: make(chan struct{}, 1), prefix: [2]int{32, 64}, pops: 1, limits: map[SiteLimit]*limitState{},
		buckets: map[key]bucket{}, toReport: map[key]struct{}{}, bans: map[key]meshMillis{}, lifts: map[netip.Prefix]meshMillis{},
		relayDue: make(chan struct{}, 1),
		relay:    relayQueue{buckets: map[key]meshMillis{}, bans: map[key]struct{}{}, lifts: map[netip.Prefix]meshMillis{}}}
}

// SetPrefix sets how many bits of an address make a client. 0 keeps a value.
func (t *Table) SetPrefix(ipv4, ipv6 int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if ipv4 > 0 && ipv4 <= 32 {
		t.prefix[0] = ipv4
	}
	if ipv6 > 0 && ipv6 <= 128 {
		t.prefix[1] = ipv6
	}
}

// clientLocked returns the prefix that counts as one client with an address.
func (t *Table) clientLocked(addr netip.Addr) netip.Prefix {
	addr = addr.Unmap().WithZone("")
	if addr.Is4() {
		return netip.PrefixFrom(addr, t.prefix[0]).Masked()
	}
	return netip.PrefixFrom(addr, t.prefix[1]).Masked()
}

// Take returns 0 if a request may pass, and otherwise the time after which the client may try again. A ban by any of
// the limits refuses it. Otherwise it counts for the last limit that counts its method.
func (t *Table) Take(r Request, limits []httproute.RateLimit, now time.Time) (wait time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	counted := key{client: t.clientLocked(r.Client).Addr()}
	for _, limit := range limits {
		k := key{t.stateLocked(SiteLimit{r.App, limit}), counted.client}
		if left := t.banLeftLocked(k, now); left > 0 {
			wait = max(left, t.waitLocked(k.limit, t.buckets[k], now))
			k.limit.crowd.add(k.client, r.Visitor, true, now)
			return wait
		}
		if limit.Counts(r.Method) {
			counted = k
		}
	}
	if counted.limit != nil {
		wait = t.takeLocked(counted, r.NoBan, now)
		counted.limit.crowd.add(counted.client, r.Visitor, wait > 0, now)
	}
	return wait
}

// stateLocked returns the state of a limit, and creates it if needed. It replaces an earlier limit of its route.
func (t *Table) stateLocked(limit SiteLimit) *limitState {
	state := t.limits[limit]
	if state == nil {
		state = &limitState{SiteLimit: limit}
		maps.DeleteFunc(t.limits, func(old SiteLimit, _ *limitState) bool { return old.hasRouteOf(limit) })
		t.limits[limit] = state
		t.inheritBansLocked(state)
	}
	return state
}

// takeLocked takes one request from a bucket, or returns the time until its turn. That is after the turns of earlier
// refused requests: if all came back at once, most would be refused again, and their address banned.
func (t *Table) takeLocked(k key, noBan bool, now time.Time) time.Duration {
	b, limit := t.bucketLocked(k, now), k.limit
	wait := t.waitLocked(limit, b, now)
	var hasNews bool
	if wait == 0 {
		b.fullAt, b.unreported = b.fullAt+limit.Interval(), b.unreported+1
		b.forgive(1)
		hasNews = int(b.unreported) >= limit.Requests/(4*t.pops) // so those of all POPs stay below a quarter of the limit
	} else {
		hasNews, b.refused, b.turns = !b.refused, true, min(b.turns+1, int32(limit.Requests))
		wait += time.Duration(b.turns-1) * limit.Interval()
	}
	if wait > 0 && !noBan {
		if b.excess = min(b.excess+1, int32(limit.Requests)); int(b.excess) == limit.Requests && t.banLocked(k, now) {
			b.turns, b.excess, wait = 0, 0, max(t.waitLocked(limit, b, now), limit.Ban)
		}
	}
	if t.buckets[k] = b; hasNews && t.pops > 1 && len(t.toReport) < maxDue {
		t.toReport[k] = struct{}{}
		loops.Wake(t.due)
	}
	return wait
}

// waitLocked returns the time until a bucket has a request, or 0 if it has one.
func (t *Table) waitLocked(limit *limitState, b bucket, now time.Time) time.Duration {
	return max(b.fullAt+limit.Interval()-limit.Period-now.Sub(t.start), 0)
}

// bucketLocked returns the bucket of a client. If there is none, it makes room to store one.
func (t *Table) bucketLocked(k key, now time.Time) bucket {
	b, exists := t.buckets[k]
	if !exists && len(t.buckets) >= maxBuckets {
		t.evictLocked(now)
	}
	if age := now.Sub(t.start); b.fullAt <= age {
		return bucket{fullAt: age}
	}
	return b
}

// evictLocked removes the fullest of a few buckets.
func (t *Table) evictLocked(now time.Time) {
	var fullest key
	leastUsed, looked := 0.0, 0
	for k, b := range t.buckets { // in random order
		if used := float64(b.fullAt-now.Sub(t.start)) / float64(k.limit.Period); looked == 0 || used < leastUsed {
			fullest, leastUsed = k, used
		}
		if looked++; looked == evictionSample {
			break
		}
	}
	delete(t.buckets, fullest)
	delete(t.toReport, fullest)
}

// Sweep forgets full buckets, bans that have ended, and all about limits that are not among these.
func (t *Table) Sweep(limits map[SiteLimit]bool, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for limit := range limits {
		t.stateLocked(limit) // it may inherit bans
	}
	maps.DeleteFunc(t.limits, func(limit SiteLimit, _ *limitState) bool { return !limits[limit] })
	isGone := func(k key) bool { return t.limits[k.limit.SiteLimit] != k.limit }
	maps.DeleteFunc(t.buckets, func(k key, b bucket) bool { return b.fullAt <= now.Sub(t.start) || isGone(k) })
	maps.DeleteFunc(t.bans, func(k key, _ meshMillis) bool { return t.banLeftLocked(k, now) == 0 || isGone(k) })
	var longestBan time.Duration
	for limit := range limits {
		longestBan = max(longestBan, limit.Ban)
	}
	t.forgetLiftsLocked(t.millisLocked(now.Add(-longestBan)) - 1)
}
