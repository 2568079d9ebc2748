package hostnames

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
)

const (
	minTTL, maxTTL = time.Second, time.Hour
	unknownTTL     = 5 * time.Second  // for answers from /etc/hosts, and by TCP
	retryInterval  = 2 * time.Second  // after a failed lookup
	lookupTimeout  = 15 * time.Second // enough to reach the third server of /etc/resolv.conf
	resolveTimeout = 2 * time.Second  // while an operator waits
	maxLookups     = 32               // at the same time
)

// The texts of errors do not change between retries, because other POPs are sent each new one.
var (
	errNoHost  = errors.New("no such host; correct the name, or add it to DNS")
	errDNS     = errors.New("DNS lookup failed; check the servers in /etc/resolv.conf")
	errRefused = errors.New("the resolved address is not allowed for a backend")
)

// lookup returns an address of the name and its TTL. It prefers IPv4, unless this machine has a route
// only to the IPv6 address, and it prefers current among several addresses.
func (r *Resolver) lookup(ctx context.Context, name string, current netip.Addr) (netip.Addr, time.Duration, error) {
	select {
	case r.lookups <- struct{}{}:
		defer func() { <-r.lookups }()
	case <-ctx.Done():
		return netip.Addr{}, 0, ctx.Err()
	}
	addr, ttl, err := r.lookupFamily(ctx, "ip4", name, current)
	if err == errNoHost || err == nil && !hasRoute(addr) {
		if addr6, ttl6, err6 := r.lookupFamily(ctx, "ip6", name, current); err != nil || err6 == nil && hasRoute(addr6) {
			return addr6, ttl6, err6
		}
	}
	return addr, ttl, err
}

// lookupFamily is lookup for ip4 or ip6. Go's resolver applies /etc/hosts and /etc/resolv.conf, but does
// not return the TTL, so ttlConn reads that from the answer.
func (r *Resolver) lookupFamily(ctx context.Context, family, name string, current netip.Addr) (netip.Addr, time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var ttl atomic.Int64
	ttl.Store(int64(unknownTTL))
	resolver := net.Resolver{PreferGo: true, StrictErrors: true, Dial: func(ctx context.Context, network, server string) (net.Conn, error) {
		conn, err := r.cfg.Dial(ctx, network, server)
		if udp, ok := conn.(*net.UDPConn); ok {
			return ttlConn{udp, &ttl}, nil
		}
		return conn, err
	}}
	addrs, err := resolver.LookupNetIP(ctx, family, name)
	if err != nil {
		return netip.Addr{}, 0, lookupError(err)
	}
	addr, err := r.choose(addrs, current)
	return addr, time.Duration(ttl.Load()), err
}

func lookupError(err error) error {
	if e, ok := errors.AsType[*net.DNSError](err); ok && !e.IsNotFound {
		return errDNS
	}
	return errNoHost // also a net.AddrError: /etc/hosts has only the other family
}

// choose returns current if it is among the addresses, or else the lowest one that is not refused, so
// that all POPs choose the same.
func (r *Resolver) choose(addrs []netip.Addr, current netip.Addr) (chosen netip.Addr, err error) {
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, addr := range addrs {
		addr = addr.Unmap()
		if why := r.cfg.Refusal(addr); why != "" {
			err = fmt.Errorf("%w: %s", errRefused, why)
		} else if !chosen.IsValid() || addr == current {
			chosen = addr
		}
	}
	if chosen.IsValid() {
		return chosen, nil
	}
	return chosen, err
}

// hasRoute reports whether this machine has a route to the address. It sends no packet.
func hasRoute(addr netip.Addr) bool {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 9)))
	return err == nil && conn.Close() == nil
}

// ttlConn is a connection to a DNS server that stores the TTL of the last answer.
type ttlConn struct {
	*net.UDPConn
	ttl *atomic.Int64 // a time.Duration: the lowest of all records, including CNAMEs
}

func (c ttlConn) Read(b []byte) (int, error) {
	n, err := c.UDPConn.Read(b)
	var msg dns.Msg
	if msg.Unpack(b[:n]) == nil && len(msg.Answer) > 0 {
		ttl := maxTTL
		for _, record := range msg.Answer {
			ttl = min(ttl, time.Duration(record.Header().Ttl)*time.Second)
		}
		c.ttl.Store(int64(max(ttl, minTTL)))
	}
	return n, err
}
