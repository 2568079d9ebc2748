package loopguard

import (
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// ListenTag returns the tag for a POP's client listener: ip:port, or :port if it listens at
// every address. poplist.POP.ClientAddr has this form.
func ListenTag(addr string) string {
	at, err := netip.ParseAddrPort(addr)
	if err != nil || at.Addr().IsUnspecified() {
		_, port, _ := net.SplitHostPort(addr)
		return ":" + port
	}
	return netip.AddrPortFrom(canonical(at.Addr()), at.Port()).String()
}

// PortsTag returns the ports of those listeners that other machines can reach, separated by
// commas.
func PortsTag(addrs []string) string {
	var ports []string
	for _, addr := range addrs {
		if at, err := netip.ParseAddrPort(addr); err == nil && !at.Addr().IsLoopback() {
			ports = append(ports, strconv.Itoa(int(at.Port())))
		}
	}
	return strings.Join(ports, ",")
}
