package wg

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
)

// Networks are the prefixes that addresses in the overlay come from.
type Networks struct {
	Four netip.Prefix // a /16 with a /24 for each subnet; invalid if the overlay has no IPv4
	Six  netip.Prefix // a /48 with a /64 for each subnet, preferably a unique local one (RFC 4193)
}

// ParseNetworks returns the networks in list: one IPv6 /48 and at most one IPv4 /16.
func ParseNetworks(list []netip.Prefix) (n Networks, err error) {
	for _, p := range list {
		p = p.Masked()
		switch {
		case p.Addr().Is4() && p.Bits() == 16 && !n.Four.IsValid():
			n.Four = p
		case p.Addr().Is6() && p.Bits() == 48 && !n.Six.IsValid():
			n.Six = p
		default:
			return n, fmt.Errorf("%s: want one IPv6 /48 and at most one IPv4 /16 as the overlay networks", p)
		}
	}
	if !n.Six.IsValid() {
		return n, errors.New("want an IPv6 /48, like fd50:ed9e::/48: every POP gets an overlay address in this network")
	}
	return n, nil
}

// Contains reports whether a is an address in the overlay.
func (n Networks) Contains(a netip.Addr) bool {
	a = a.Unmap()
	return n.Four.IsValid() && n.Four.Contains(a) || n.Six.Contains(a)
}

// popSubnet is the subnet of all POPs. Plain devices are in the subnet of their region.
const popSubnet = 0

// regionSubnet returns the subnet number of a region. Four regions have a fixed number, all
// others a hash of their name. Two regions can have the same number. That does no harm,
// because routes are single addresses.
func regionSubnet(region string) uint16 {
	switch region {
	case "sa":
		return 1
	case "us":
		return 2
	case "eu":
		return 3
	case "ap":
		return 4
	}
	return 5 + uint16(hash("region", region)%250)
}

// POPSix returns the IPv6 address of a POP. It depends on the name alone, so no other POP
// can claim it.
func (n Networks) POPSix(name string) netip.Addr { return n.ipv6Address(popSubnet, "pop", name) }

// DeviceSix returns the IPv6 address of a plain device. It depends on its name and region.
func (n Networks) DeviceSix(name, region string) netip.Addr {
	return n.ipv6Address(regionSubnet(region), "device", name)
}

func (n Networks) ipv6Address(subnet uint16, kind, name string) netip.Addr {
	a := n.Six.Addr().As16()
	binary.BigEndian.PutUint16(a[6:], subnet)
	binary.BigEndian.PutUint64(a[8:], hash(kind, name))
	return netip.AddrFrom16(a)
}

// POPFour returns a free IPv4 address for a POP. It starts at a hash of the name and takes
// the next free address. It returns the zero Addr if all 254 addresses of the subnet are
// taken or the overlay has no IPv4.
func (n Networks) POPFour(name string, taken func(netip.Addr) bool) netip.Addr {
	return n.ipv4Address(popSubnet, "pop", name, taken)
}

// DeviceFour is like POPFour for a plain device, in the subnet of its region.
func (n Networks) DeviceFour(name, region string, taken func(netip.Addr) bool) netip.Addr {
	return n.ipv4Address(regionSubnet(region), "device", name, taken)
}

func (n Networks) ipv4Address(subnet uint16, kind, name string, taken func(netip.Addr) bool) netip.Addr {
	if !n.Four.IsValid() {
		return netip.Addr{}
	}
	const hosts = 254 // .0 and .255 are not used
	a, first := n.Four.Addr().As4(), hash(kind, name)
	a[2] = byte(subnet)
	for i := range uint64(hosts) {
		a[3] = byte(1 + (first+i)%hosts)
		if addr := netip.AddrFrom4(a); !taken(addr) {
			return addr
		}
	}
	return netip.Addr{}
}

// interfacePrefix returns a with the prefix length of its network. With it an interface
// gets a connected route to the whole network.
func (n Networks) interfacePrefix(a netip.Addr) netip.Prefix {
	if a.Is4() {
		return netip.PrefixFrom(a, n.Four.Bits())
	}
	return netip.PrefixFrom(a, n.Six.Bits())
}

// hostPrefix returns a as a /32 or /128.
func hostPrefix(a netip.Addr) netip.Prefix { return netip.PrefixFrom(a, a.BitLen()) }

// hash returns a hash of two names: FNV-1a (Fowler, Noll, Vo) and then the finalizer of
// SplitMix64, because FNV mixes the last bytes badly.
func hash(a, b string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(a))
	h.Write([]byte{0})
	h.Write([]byte(b))
	x := h.Sum64()
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
