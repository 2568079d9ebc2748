package device

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// routeProtocol marks the routes that this package has set (rtnetlink(7)). The kernel, the
// administrator and routing daemons have other numbers.
const routeProtocol = 157

// setRoutes replaces the routes to networks behind peers. It never replaces a route that it
// has not set itself: this machine may have its own connection to the same network. If one
// route cannot be set, the others still are.
func (l *systemLink) setRoutes(routes []netip.Prefix) error {
	current, err := netlink.RouteList(l.link, netlink.FAMILY_ALL)
	if err != nil {
		return l.wrapError("cannot list its routes", err)
	}
	var errs []error
	alreadySet := map[netip.Prefix]bool{}
	for _, r := range current {
		if r.Protocol != routeProtocol || r.Dst == nil {
			continue
		}
		addr, _ := netip.AddrFromSlice(r.Dst.IP)
		ones, _ := r.Dst.Mask.Size()
		p := netip.PrefixFrom(addr.Unmap(), ones)
		if alreadySet[p] = slices.Contains(routes, p); alreadySet[p] {
			continue
		}
		if err := netlink.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			errs = append(errs, l.wrapError("cannot remove route "+p.String(), err))
		}
	}
	for _, r := range routes {
		if !alreadySet[r] {
			errs = append(errs, l.addRoute(r))
		}
	}
	return errors.Join(errs...)
}

func (l *systemLink) addRoute(r netip.Prefix) error {
	addresses, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return fmt.Errorf("cannot list the addresses of this machine: %w", err)
	}
	for _, a := range addresses {
		if p, ok := prefixOf(a); ok && a.LinkIndex != l.link.Attrs().Index && r.Contains(p.Addr()) {
			return fmt.Errorf("cannot add route %s: interface %s has the address %s in that network", r, linkName(a.LinkIndex), p.Addr())
		}
	}
	err = netlink.RouteAdd(&netlink.Route{LinkIndex: l.link.Attrs().Index, Dst: &net.IPNet{IP: r.Addr().AsSlice(), Mask: mask(r)}, Scope: netlink.SCOPE_LINK, Protocol: routeProtocol})
	if errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("cannot add route %s: this machine already has a route to that network", r)
	}
	if err != nil {
		return l.wrapError("cannot add route "+r.String(), err)
	}
	return nil
}
