package ratelimit

import (
	"hash/maphash"
	"net/netip"
	"time"
)

const (
	crowdWindow = time.Minute
	minVisitors = 3 // that are refused behind proxies
	minRefused  = 8 // clients
)

// crowd follows the clients of a limit for a minute at a time, to notice that it hits honest ones.
type crowd struct {
	since                   time.Time
	direct, proxied         int // admitted requests, by whether they name a visitor
	clients, refused        sketch
	refusedVisitors         sketch
	hiddenAt, manyRefusedAt time.Time // when that last held; see Finding
}

// sketch counts different values by one bit for each hash. The count is about right up to a few hundred, and grows more
// slowly after that.
type sketch struct {
	bits  [32]uint64
	count int
}

var seed = maphash.MakeSeed()

func (s *sketch) add(hash uint64) {
	if word, bit := &s.bits[hash/64%32], uint64(1)<<(hash%64); *word&bit == 0 {
		*word, s.count = *word|bit, s.count+1
	}
}

func (c *crowd) add(client netip.Addr, visitor string, refused bool, now time.Time) {
	if now.Sub(c.since) > crowdWindow {
		*c = crowd{since: now, hiddenAt: c.hiddenAt, manyRefusedAt: c.manyRefusedAt}
	}
	hash := maphash.Comparable(seed, client)
	switch c.clients.add(hash); {
	case !refused && visitor == "":
		c.direct++
		return
	case !refused:
		c.proxied++
		return
	case visitor != "":
		c.refusedVisitors.add(maphash.String(seed, visitor))
	}
	if c.refused.add(hash); visitor != "" && c.refusedVisitors.count >= minVisitors && c.proxied >= 4*c.direct {
		c.hiddenAt = now
	} else if c.refused.count >= minRefused && 2*c.refused.count > c.clients.count {
		c.manyRefusedAt = now
	}
}

// Finding is a limit that has probably refused honest clients in the last minute.
type Finding struct {
	SiteLimit
	Hidden bool // most requests come through proxies, which hide their visitors; otherwise it refuses most clients, or over a thousand
}

// Findings returns the limits that probably refuse honest clients.
func (t *Table) Findings(now time.Time) (all []Finding) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, limit := range t.limits {
		if hidden := now.Sub(limit.crowd.hiddenAt) < crowdWindow; hidden || now.Sub(limit.crowd.manyRefusedAt) < crowdWindow {
			all = append(all, Finding{limit.SiteLimit, hidden})
		}
	}
	return all
}
