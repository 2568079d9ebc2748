package ratelimit

import (
	"hash/maphash"
	"math/bits"
	"net/netip"
	"time"
)

const (
	crowdWindow = time.Minute
	minVisitors = 3 // that are refused behind proxies
	minRefused  = 8 // clients
)

// crowd follows the clients of a limit, to notice that it hits honest ones. A set has one of 64 bits for each client.
type crowd struct {
	since           time.Time
	direct, proxied uint64 // clients, by whether they name a visitor
	refused         uint64 // clients
	refusedVisitors uint64

	hiddenAt, mostRefusedAt time.Time // when that last held; see Finding
}

var seed = maphash.MakeSeed()

func bitOf[T comparable](v T) uint64 { return 1 << (maphash.Comparable(seed, v) % 64) }

func (c *crowd) add(client netip.Addr, visitor string, refused bool, now time.Time) {
	if now.Sub(c.since) > crowdWindow {
		*c = crowd{since: now, hiddenAt: c.hiddenAt, mostRefusedAt: c.mostRefusedAt}
	}
	bit := bitOf(client)
	if visitor == "" {
		c.direct |= bit
	} else {
		c.proxied |= bit
	}
	if !refused {
		return
	}
	if c.refused |= bit; visitor != "" {
		c.refusedVisitors |= bitOf(visitor)
	}
	count := bits.OnesCount64
	if visitor != "" && count(c.refusedVisitors) >= minVisitors && count(c.proxied) > count(c.direct) {
		c.hiddenAt = now
	} else if count(c.refused) >= minRefused && 2*count(c.refused) > count(c.direct|c.proxied) {
		c.mostRefusedAt = now
	}
}

// Finding is a limit that has probably refused honest clients in the last minute.
type Finding struct {
	SiteLimit
	Hidden bool // most of its clients are proxies, which hide their visitors; otherwise it refuses most of its clients
}

// Findings returns the limits that probably refuse honest clients.
func (t *Table) Findings(now time.Time) (all []Finding) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, limit := range t.limits {
		if hidden := now.Sub(limit.crowd.hiddenAt) < crowdWindow; hidden || now.Sub(limit.crowd.mostRefusedAt) < crowdWindow {
			all = append(all, Finding{limit.SiteLimit, hidden})
		}
	}
	return all
}
