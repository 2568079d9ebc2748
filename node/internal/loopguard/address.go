package loopguard

import (
	"net/netip"
	"slices"
)

// canonical returns an address without its zone, and an IPv4-mapped address as IPv4.
func canonical(a netip.Addr) netip.Addr { return a.Unmap().WithZone("") }

// contains reports whether an address is in one of the networks.
func contains(networks []netip.Prefix, a netip.Addr) bool {
	a = canonical(a)
	return slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(a) })
}

// unsafeAddress returns why an agent must not register an address, such as "a loopback
// address", or "". Without this check, an agent could make the POPs connect clients from
// the internet to services that listen only on the POPs' own machines, or to the metadata
// service of their cloud, which returns credentials.
func unsafeAddress(a netip.Addr) string {
	a = canonical(a)
	switch {
	case slices.Contains(metadataServices, a):
		return "a cloud's metadata service"
	case a.IsLoopback():
		return "a loopback address"
	case a.IsLinkLocalUnicast():
		return "a link-local address"
	case a.IsUnspecified() || a.Is4() && a.As4()[0] == 0:
		return "an unspecified address"
	case a.IsMulticast() || a == netip.AddrFrom4([4]byte{255, 255, 255, 255}):
		return "a multicast address"
	}
	for _, inner := range embeddedIPv4(a) {
		if danger := unsafeAddress(inner); danger != "" {
			return danger
		}
	}
	return ""
}

// metadataServices are the addresses of cloud metadata services. Some are not link-local.
var metadataServices = []netip.Addr{
	netip.MustParseAddr("169.254.169.254"), // most clouds
	netip.MustParseAddr("fd00:ec2::254"),   // Amazon
	netip.MustParseAddr("fd20:ce::254"),    // Google
	netip.MustParseAddr("fd00:42::42"),     // Scaleway
	netip.MustParseAddr("100.100.100.200"), // Alibaba
	netip.MustParseAddr("168.63.129.16"),   // Azure
	netip.MustParseAddr("192.0.0.192"),     // Oracle
}

// IPv6 networks whose addresses contain an IPv4 address. A translator or a tunnel
// passes the connection on to that address.
var (
	nat64      = netip.MustParsePrefix("64:ff9b::/96")    // RFC 6052
	localNAT64 = netip.MustParsePrefix("64:ff9b:1::/48")  // RFC 8215
	translated = netip.MustParsePrefix("::ffff:0:0:0/96") // RFC 2765
	compatible = netip.MustParsePrefix("::/96")           // RFC 4291, deprecated
	sixToFour  = netip.MustParsePrefix("2002::/16")       // RFC 3056
	teredo     = netip.MustParsePrefix("2001::/32")       // RFC 4380
)

// embeddedIPv4 returns the IPv4 addresses that an IPv6 address can contain.
func embeddedIPv4(a netip.Addr) (inner []netip.Addr) {
	a = canonical(a)
	if !a.Is6() {
		return nil
	}
	b := a.As16()
	four := func(bytes ...byte) { inner = append(inner, netip.AddrFrom4([4]byte(bytes))) }
	switch {
	case nat64.Contains(a), translated.Contains(a), compatible.Contains(a):
		four(b[12:]...)
	case sixToFour.Contains(a):
		four(b[2:6]...)
	case teredo.Contains(a): // the client's address is inverted
		four(^b[12], ^b[13], ^b[14], ^b[15])
	case localNAT64.Contains(a): // the position depends on the prefix length, which is not known: try all four
		four(b[12:]...)
		four(b[9:13]...)
		four(b[7], b[9], b[10], b[11])
		four(b[6], b[7], b[9], b[10])
		inner = slices.DeleteFunc(inner, func(a netip.Addr) bool { return a.As4()[0] == 0 })
	}
	return inner
}
