package config

import (
	"net"
	"net/netip"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
)

func checkOptionalHostPort(addr string) error {
	if addr == "" {
		return nil
	}
	return checkHostPort(addr)
}

// parseDomain returns a domain name in lower case, without a dot at the end.
func parseDomain(r raw) (string, error) {
	return strings.TrimSuffix(asciiLower(r.text), "."), nil
}

// maxDomainLength is the maximum length of a domain. It leaves room for labels of 63 bytes in front.
const maxDomainLength = 100

func checkDomain(name string) error {
	if len(name) > maxDomainLength || !mesh.IsHostname(name) {
		return fault{what: "is not a domain name of at most 100 characters", hint: "e.g. internal or mesh.example.net"}
	}
	return nil
}

// parseResolvers parses a list of DNS servers. The default port is 53.
func parseResolvers(r raw) ([]netip.AddrPort, error) {
	var out []netip.AddrPort
	for _, item := range splitList(r.text) {
		host, port, err := net.SplitHostPort(item)
		if err != nil {
			host, port = strings.TrimSuffix(strings.TrimPrefix(item, "["), "]"), "53"
		}
		at, err := netip.ParseAddrPort(net.JoinHostPort(host, port))
		if err != nil {
			return nil, fault{what: "has " + quote(item) + ", which is not an IP address or ip:port", hint: "e.g. 192.0.2.53 or [2001:db8::53]:5300"}
		}
		out = append(out, netip.AddrPortFrom(at.Addr().Unmap(), at.Port()))
	}
	return out, nil
}

const maxResolvers = 8

func checkResolvers(all []netip.AddrPort) error {
	if len(all) > maxResolvers {
		return fault{what: "names more than 8 servers", hint: "two or three are enough: a server is asked only if the servers before it do not answer"}
	}
	for _, a := range all {
		if a.Port() == 0 || a.Addr().IsUnspecified() || a.Addr().IsMulticast() {
			return fault{what: "has " + quote(a.String()) + ", which is not a valid server address", hint: "e.g. 192.0.2.53 or [2001:db8::53]:5300"}
		}
	}
	return nil
}
