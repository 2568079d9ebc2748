package membership

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops/sleep"
)

// GuessAdvertise returns the address at which other machines can probably reach a socket that is
// bound to this one. It returns bound itself unless that is unspecified (0.0.0.0 or ::). Otherwise
// it returns the first of these that exists: the source address of the default route, a private
// IPv4 address of an interface, any global one, 127.0.0.1.
func GuessAdvertise(bound netip.Addr) netip.Addr {
	if !bound.IsUnspecified() {
		return bound
	}
	if a, ok := routeSource(); ok {
		return a
	}
	var first netip.Addr
	for _, a := range localAddrs() {
		if a.IsLoopback() || !a.IsGlobalUnicast() {
			continue
		}
		if a.IsPrivate() && a.Is4() {
			return a
		}
		if !first.IsValid() {
			first = a
		}
	}
	if first.IsValid() {
		return first
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}

// routeSource returns the address from which the kernel would send to the internet. It returns
// false if there is no route. It connects UDP sockets to documentation addresses (RFC 5737 and
// 3849), which sends nothing. Unlike the first private address, the result is never that of a
// container bridge.
func routeSource() (netip.Addr, bool) {
	for _, to := range []string{"192.0.2.1:9", "[2001:db8::1]:9"} {
		c, err := net.Dial("udp", to)
		if err != nil {
			continue
		}
		a := c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
		_ = c.Close()
		if a.IsGlobalUnicast() && !a.IsLoopback() {
			return a, true
		}
	}
	return netip.Addr{}, false
}

// localAddrs lists the addresses of this machine's interfaces that are up.
func localAddrs() []netip.Addr {
	var all []netip.Addr
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				all = append(all, p.Addr().Unmap())
			}
		}
	}
	return all
}

// addressCheckInterval is the time between two checks whether a guessed address is still right.
const addressCheckInterval = 2 * time.Second

// awaitNewAddress returns when ctx ends, or when the machine has a better address than the advertised one.
// It never replaces an address that was configured.
func (p *Pool) awaitNewAddress(ctx context.Context) {
	if p.cfg.Advertise.Addr().IsValid() || p.cfg.Transport != nil || !p.Addr().Addr().IsUnspecified() {
		<-ctx.Done()
		return
	}
	old := p.Advertised().Addr()
	source, _ := routeSource()
	for {
		if !sleep.For(ctx, addressCheckInterval) {
			return
		}
		if isOutdated(old, source == old) && !p.isLeaving() {
			return
		}
	}
}

// isOutdated reports whether a guessed address must be replaced. hadRoute is true if it was the source of the
// default route. Such an address stays while the machine has it, so that a VPN does not take the node out of the
// mesh. It also stays until there is a new route of its family, as between two DHCP leases.
func isOutdated(old netip.Addr, hadRoute bool) bool {
	source, hasRoute := routeSource()
	switch {
	case source == old:
		return false
	case hasRoute && !hadRoute:
		return true
	case hadRoute && (!hasRoute || source.Is4() != old.Is4()):
		return false
	}
	return (old.IsLoopback() || !slices.Contains(localAddrs(), old)) && !GuessAdvertise(netip.IPv4Unspecified()).IsLoopback()
}
