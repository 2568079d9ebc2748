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

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	resolveTimeout = 2 * time.Second        // while an operator waits
	ipv6Wait       = 500 * time.Millisecond // before a lookup of IPv4 alone, and again after it
	maxLookups     = 32                     // at the same time
	maxAddrs       = maxReplicas + 1        // of a name and a family, besides those in use; the last shows that there are too many
)

// The texts of errors do not change between retries, because other POPs are sent each new one.
var (
	errNoHost  = errors.New("no such host; check the spelling, or add the name to DNS")
	errDNS     = errors.New(mesh.LookupFailed)
	errRefused = errors.New("the resolved address is not allowed for a backend")
)

// lookup returns the sorted addresses of a name. It includes IPv6 only if IPv4 may not do: this machine has no route
// to it, a backend is in doubt, or the old answer has IPv6.
func (r *Resolver) lookup(ctx context.Context, name string, old answer, inDoubt bool) ([]netip.Addr, error) {
	select {
	case r.lookups <- struct{}{}:
		defer func() { <-r.lookups }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	all, err := r.lookupBoth(ctx, name, old.addrs)
	if err != nil {
		return nil, err
	}
	inUse := slices.Collect(maps.Values(old.chosen))
	four, err := r.allowed(slices.DeleteFunc(slices.Clone(all), isIPv6), inUse)
	six, refusal := r.allowed(onlyIPv6(all), inUse)
	if four == nil && err == nil {
		return six, refusal
	}
	if err != nil || hasRoute(four[0]) && !inDoubt && !slices.ContainsFunc(old.addrs, isIPv6) {
		return four, err
	}
	if len(six) == 0 || !hasRoute(six[0]) {
		return four, nil
	} else if !hasRoute(four[0]) {
		return six, nil
	}
	return append(four, six...), nil
}

// lookupBoth returns the addresses of the first name in the search list that has any, by /etc/hosts and
// /etc/resolv.conf. Some servers fail every question for IPv6. Then it returns IPv4 with the old IPv6 addresses.
func (r *Resolver) lookupBoth(ctx context.Context, name string, old []netip.Addr) ([]netip.Addr, error) {
	ctx, cancel := context.WithTimeout(ctx, netx.LookupTimeout)
	defer cancel()
	client := net.Resolver{PreferGo: true, StrictErrors: true, Dial: r.cfg.Dial}
	fallback := make(chan []netip.Addr, 1)
	go func() {
		defer close(fallback)
		if len(old) > 0 && isIPv6(old[0]) || !loops.Sleep(ctx, ipv6Wait) { // IPv4 alone would skip a name that has only IPv6
			return
		}
		if four, err := client.LookupNetIP(ctx, "ip4", name); err == nil {
			fallback <- append(four, onlyIPv6(old)...)
			time.AfterFunc(ipv6Wait, cancel)
		}
	}()
	all, err := client.LookupNetIP(ctx, "ip", name)
	if err == nil {
		return all, nil
	}
	if e, ok := errors.AsType[*net.DNSError](err); ok && e.IsNotFound {
		return nil, errNoHost
	}
	if all = <-fallback; all == nil {
		return nil, errDNS
	}
	return all, nil
}

func isIPv6(addr netip.Addr) bool { return addr.Unmap().Is6() }

func onlyIPv6(addrs []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return !isIPv6(a) })
}

// allowed returns the lowest addresses that are not refused, and those in use. It returns an error if all are refused.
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
