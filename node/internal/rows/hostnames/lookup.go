package hostnames

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"
)

const (
	lookupTimeout  = 15 * time.Second // enough to reach the third server of /etc/resolv.conf
	resolveTimeout = 2 * time.Second  // while an operator waits
	maxLookups     = 32               // at the same time
	maxAddrs       = 32               // of a name and a family, besides those in use
)

// The texts of errors do not change between retries, because other POPs are sent each new one.
var (
	errNoHost  = errors.New("no such host; check the spelling, or add the name to DNS")
	errDNS     = errors.New("DNS lookup failed; check the spelling, and the servers in /etc/resolv.conf")
	errRefused = errors.New("the resolved address is not allowed for a backend")
)

// lookup returns the sorted addresses of a name. It asks for IPv6 only if IPv4 may not do: this machine has no route
// to it, a backend is in doubt, or the old answer has IPv6.
func (r *Resolver) lookup(ctx context.Context, name string, old answer, inDoubt bool) ([]netip.Addr, error) {
	select {
	case r.lookups <- struct{}{}:
		defer func() { <-r.lookups }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	four, err := r.lookupFamily(ctx, "ip4", name, old, lookupTimeout)
	if err == errNoHost {
		return r.lookupFamily(ctx, "ip6", name, old, lookupTimeout)
	}
	oldSix := slices.DeleteFunc(slices.Clone(old.addrs), netip.Addr.Is4)
	if err != nil || hasRoute(four[0]) && !inDoubt && len(oldSix) == 0 {
		return four, err
	}
	six, err := r.lookupFamily(ctx, "ip6", name, old, resolveTimeout) // some servers never answer this question
	if err == errDNS {
		six = oldSix
	}
	if len(six) == 0 || !hasRoute(six[0]) {
		return four, nil
	} else if !hasRoute(four[0]) {
		return six, nil
	}
	return append(four, six...), nil
}

// lookupFamily returns at least one address of the family ip4 or ip6, by /etc/hosts and /etc/resolv.conf.
func (r *Resolver) lookupFamily(ctx context.Context, family, name string, old answer, timeout time.Duration) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	resolver := net.Resolver{PreferGo: true, StrictErrors: true, Dial: r.cfg.Dial}
	addrs, err := resolver.LookupNetIP(ctx, family, name)
	if err != nil {
		return nil, lookupError(err)
	}
	return r.allowed(addrs, slices.Collect(maps.Values(old.chosen)))
}

func lookupError(err error) error {
	if e, ok := errors.AsType[*net.DNSError](err); ok && !e.IsNotFound {
		return errDNS
	}
	return errNoHost // also a net.AddrError: /etc/hosts has only the other family
}

// allowed returns the lowest addresses that are not refused, and those in use. It returns an error if there are none.
func (r *Resolver) allowed(addrs, inUse []netip.Addr) (kept []netip.Addr, err error) {
	slices.SortFunc(addrs, netip.Addr.Compare)
	for _, addr := range slices.Compact(addrs) {
		addr = addr.Unmap()
		if why := r.cfg.Refusal(addr); why != "" {
			err = fmt.Errorf("%w: %s", errRefused, why)
		} else if len(kept) < maxAddrs || slices.Contains(inUse, addr) {
			kept = append(kept, addr)
		}
	}
	if kept != nil {
		return kept, nil
	}
	return nil, err
}

// hasRoute reports whether this machine has a route to the address. It sends no packet.
func hasRoute(addr netip.Addr) bool {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(addr, 9)))
	return err == nil && conn.Close() == nil
}
