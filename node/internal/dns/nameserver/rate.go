package nameserver

import (
	"encoding/binary"
	"net/netip"
	"sync/atomic"
	"time"
)

// maxAnswersPerSecond is the largest number of answers that a network of external clients gets
// by UDP in a second. Answers are longer than queries, so attackers could flood a victim by
// sending queries with its address. Above the limit, answers have no records, and clients ask
// again by TCP.
const maxAnswersPerSecond = 200

// counterBits is the number of bits in the index of a counter.
const counterBits = 14

// rateLimiter counts answers by network. Networks can share a counter; if one of them is busy,
// the others have to ask by TCP too. Attackers cannot choose the networks that share one,
// because the multiplier is random.
type rateLimiter struct {
	multiplier uint64                          // odd
	counters   [1 << counterBits]atomic.Uint64 // upper 32 bits: the second; lower 32 bits: the answers in it
}

// countAndCheck counts one answer to the network of an address, and reports whether that network is
// above the limit. A network is a /24 in IPv4 and a /56 in IPv6.
func (r *rateLimiter) countAndCheck(a netip.Addr, now time.Time, limit uint32) bool {
	b := a.As16()
	key := binary.BigEndian.Uint64(b[:8]) >> 8
	if a.Is4() {
		key = uint64(binary.BigEndian.Uint32(b[12:]) >> 8)
	}
	c := &r.counters[key*r.multiplier>>(64-counterBits)]
	for second := uint64(now.Unix()) << 32; ; {
		old := c.Load()
		next := old + 1
		if old>>32 != second>>32 {
			next = second | 1
		}
		if c.CompareAndSwap(old, next) {
			return uint32(next) > limit
		}
	}
}

// clientNetwork returns the network whose TCP connections count as one client's. For IPv4 it is
// the address itself. For IPv6 it is the /56, because one client has many addresses.
func clientNetwork(a netip.Addr) netip.Addr {
	if p, err := a.Prefix(56); err == nil && a.Is6() {
		return p.Addr()
	}
	return a
}
