package access

import (
	"net/netip"
	"slices"
	"time"
)

// rules are Limits in the form that Admit uses.
type rules struct {
	allowed            map[netip.Prefix]bool // false if the prefix is denied
	prefixLengths      [2][]int              // of the prefixes in allowed, longest first; for IPv4 and IPv6
	denyUnlisted       bool                  // deny clients that are in neither list
	maxConnections     int32
	interval           time.Duration // average between two connections; 0 means no limit
	burst              time.Duration // how much earlier than that connections may come
	ipv4Bits, ipv6Bits int
}

// compileRules returns the rules in the form that Admit uses, or nil if r limits nothing.
func compileRules(r Limits) *rules {
	if len(r.Allow) == 0 && len(r.Deny) == 0 && r.Connections <= 0 && r.Rate <= 0 {
		return nil
	}
	c := &rules{allowed: map[netip.Prefix]bool{}, denyUnlisted: len(r.Allow) > 0, ipv4Bits: r.IPv4Bits, ipv6Bits: r.IPv6Bits}
	c.maxConnections = int32(min(max(r.Connections, 0), 1<<30))
	if r.Rate > 0 {
		// The interval is between 1 ns and a day.
		c.interval = time.Duration(min(max(float64(time.Second)/r.Rate, 1), float64(24*time.Hour)))
		c.burst = max(time.Second-c.interval, 0)
	}
	if c.ipv4Bits <= 0 || c.ipv4Bits > 32 {
		c.ipv4Bits = 32
	}
	if c.ipv6Bits <= 0 || c.ipv6Bits > 128 {
		c.ipv6Bits = 64
	}
	for i, list := range [][]netip.Prefix{r.Allow, r.Deny} { // Deny comes last and wins
		for _, p := range list {
			p = p.Masked()
			c.allowed[p] = i == 0
			f := familyIndex(p.Addr())
			if !slices.Contains(c.prefixLengths[f], p.Bits()) {
				c.prefixLengths[f] = append(c.prefixLengths[f], p.Bits())
			}
		}
	}
	for f := range c.prefixLengths {
		slices.Sort(c.prefixLengths[f])
		slices.Reverse(c.prefixLengths[f])
	}
	return c
}

func familyIndex(a netip.Addr) int {
	if a.Is4() {
		return 0
	}
	return 1
}

// denies reports whether the lists exclude an address.
func (r *rules) denies(addr netip.Addr) bool {
	for _, bits := range r.prefixLengths[familyIndex(addr)] {
		p, err := addr.Prefix(bits)
		if err != nil {
			continue
		}
		if allowed, ok := r.allowed[p]; ok {
			return !allowed
		}
	}
	return r.denyUnlisted
}

// clientBits returns the length of the prefix that counts as one client.
func (r *rules) clientBits(addr netip.Addr) int {
	if addr.Is4() {
		return r.ipv4Bits
	}
	return r.ipv6Bits
}
