package netx

import (
	"net"
	"net/netip"
	"strings"
)

// AddrsOverlap reports whether two addresses are the same, or have the same port and one of them is
// every address.
func AddrsOverlap(a, b string) bool {
	if Port(a) != Port(b) {
		return false
	}
	hostA, hostB := hostOf(a), hostOf(b)
	return hostA == "" || hostB == "" || hostA == hostB
}

// SameAddr reports whether two addresses bind the same host and port.
func SameAddr(a, b string) bool { return Port(a) == Port(b) && hostOf(a) == hostOf(b) }

// hostOf returns the IP address that an address binds, or "" if that is every address, which the
// kernel shows as [::].
func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	switch {
	case host == "0.0.0.0", host == "::":
		return ""
	case strings.EqualFold(host, "localhost"):
		return "127.0.0.1"
	}
	return host
}

// Port returns the port of an address.
func Port(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }

// IsLoopback reports whether hostport, with or without a port, is localhost or a loopback address.
func IsLoopback(hostport string) bool {
	host := hostport
	if h, _, err := net.SplitHostPort(hostport); err == nil {
		host = h
	}
	if strings.EqualFold(host, "localhost") {
		return true
	}
	ip, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil && ip.Unmap().IsLoopback()
}
