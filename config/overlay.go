package config

import (
	"net/netip"
)

func checkInterfaceName(s string) error {
	const maxLength = 15 // in Linux
	if !isDottedName(s, maxLength) {
		return fault{what: "is not the name of a network interface", hint: "e.g. wg0"}
	}
	return nil
}

func checkEndpoint(s string) error {
	if s == "" || s == "none" {
		return nil
	}
	at, err := netip.ParseAddrPort(s)
	if err != nil || at.Port() == 0 || at.Addr().Zone() != "" || at.Addr().IsUnspecified() || at.Addr().IsMulticast() {
		return fault{what: "is not an ip:port that other POPs can reach", hint: "e.g. 198.51.100.7:51820 or [2001:db8::7]:51820"}
	}
	return nil
}

// checkOverlayNetworks returns an error unless list is one IPv6 /48 and at most one IPv4 /16.
func checkOverlayNetworks(list []netip.Prefix) error {
	four, six := 0, 0
	for _, p := range list {
		switch {
		case p.Addr().Is4() && p.Bits() == 16:
			four++
		case p.Addr().Is6() && p.Bits() == 48:
			six++
		default:
			return fault{what: "has " + quote(p.String()) + ", which is not an IPv6 /48 or an IPv4 /16", hint: "e.g. 10.50.0.0/16,fd50:ed9e::/48"}
		}
	}
	if six != 1 || four > 1 {
		return fault{what: "must have exactly one IPv6 /48 and at most one IPv4 /16", hint: "e.g. 10.50.0.0/16,fd50:ed9e::/48"}
	}
	return nil
}

func parseNames(r raw) ([]string, error) {
	out := splitList(r.text)
	return out, checkNames(out)
}

func checkNames(all []string) error {
	for _, item := range all {
		if !IsNodeName(item) {
			return fault{what: "has " + quote(item) + ", which is not a valid POP name", hint: "e.g. sa-1,us-1"}
		}
	}
	return nil
}
