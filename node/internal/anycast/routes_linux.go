package anycast

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

const (
	lifetime = 4 // seconds after which the kernel removes an address that is not renewed
)

// LocalRoutes announces anycast addresses of this machine.
type LocalRoutes struct {
	addrs []netip.Addr
	link  netlink.Link
}

// OpenLocalRoutes adds local routes for the addresses, which stay when the process ends, and creates the
// interface to announce them. It needs the capability CAP_NET_ADMIN.
func OpenLocalRoutes(addrs []netip.Addr) (*LocalRoutes, error) {
	loopback, err := netlink.LinkByName("lo")
	if err != nil {
		return nil, fmt.Errorf("cannot find the loopback interface: %w", err)
	}
	for _, addr := range addrs {
		// An address on the loopback interface would do too, but FRR announces those.
		local := &netlink.Route{LinkIndex: loopback.Attrs().Index, Dst: hostAddr(addr).IPNet, Type: unix.RTN_LOCAL, Table: unix.RT_TABLE_LOCAL, Scope: netlink.SCOPE_HOST}
		if err := netlink.RouteReplace(local); err != nil {
			return nil, wrapError("add "+addr.String()+" as a local address", err)
		}
	}
	a := &LocalRoutes{addrs: addrs}
	if a.link, err = openInterface(); err != nil {
		return nil, wrapError("create interface "+config.AnycastInterface, err)
	}
	return a, nil
}

func wrapError(what string, err error) error {
	if errors.Is(err, unix.EPERM) {
		err = fmt.Errorf("%w: anycast needs root or the capability CAP_NET_ADMIN", err)
	}
	return fmt.Errorf("cannot %s: %w", what, err)
}

// openInterface returns the interface, and creates it if there is none. Kernels without dummy
// interfaces get a bridge without ports.
func openInterface() (netlink.Link, error) {
	link, err := netlink.LinkByName(config.AnycastInterface)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		attrs := netlink.NewLinkAttrs()
		attrs.Name = config.AnycastInterface
		err = netlink.LinkAdd(&netlink.Dummy{LinkAttrs: attrs})
		if errors.Is(err, unix.EOPNOTSUPP) {
			err = netlink.LinkAdd(&netlink.Bridge{LinkAttrs: attrs})
		}
		if err != nil {
			return nil, err
		}
		link, err = netlink.LinkByName(config.AnycastInterface)
	}
	if err != nil {
		return nil, err
	}
	return link, netlink.LinkSetUp(link)
}

func hostAddr(addr netip.Addr) *netlink.Addr {
	return &netlink.Addr{IPNet: &net.IPNet{IP: addr.AsSlice(), Mask: net.CIDRMask(addr.BitLen(), addr.BitLen())}}
}

// Announce announces the addresses for some seconds, or renews them. It creates the interface again if
// that was removed.
func (a *LocalRoutes) Announce() error {
	err := a.replaceAddrs()
	if errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ENXIO) {
		if a.link, err = openInterface(); err != nil {
			return wrapError("create interface "+config.AnycastInterface, err)
		}
		err = a.replaceAddrs()
	}
	return err
}

func (a *LocalRoutes) replaceAddrs() error {
	for _, addr := range a.addrs {
		lease := hostAddr(addr)
		lease.ValidLft, lease.PreferedLft = lifetime, lifetime
		if addr.Is6() {
			lease.Flags = unix.IFA_F_NODAD
		}
		if err := netlink.AddrReplace(a.link, lease); err != nil {
			return wrapError("announce "+addr.String(), err)
		}
	}
	return nil
}

// Announced reports whether the addresses are announced, possibly by an earlier process.
func (a *LocalRoutes) Announced() bool {
	found, err := netlink.AddrList(a.link, netlink.FAMILY_ALL)
	return err == nil && !slices.ContainsFunc(a.addrs, func(addr netip.Addr) bool {
		return !slices.ContainsFunc(found, func(f netlink.Addr) bool { return f.IP.Equal(addr.AsSlice()) })
	})
}

// Withdraw ends the announcement at once. Connections to the addresses continue.
func (a *LocalRoutes) Withdraw() error {
	var errs []error
	for _, addr := range a.addrs {
		if err := netlink.AddrDel(a.link, hostAddr(addr)); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) {
			errs = append(errs, wrapError("withdraw "+addr.String(), err))
		}
	}
	return errors.Join(errs...)
}
