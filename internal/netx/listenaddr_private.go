package netx

import "net/netip"

var carrierNAT = netip.MustParsePrefix("100.64.0.0/10")

// IsPrivate reports whether clients on the internet cannot reach an address.
func IsPrivate(a netip.Addr) bool {
	return a.IsPrivate() || !a.IsGlobalUnicast() || carrierNAT.Contains(a)
}
