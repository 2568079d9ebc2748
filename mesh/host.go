package mesh

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
)

const maxHostBytes = 253

// hostSyntax matches a host name in lower case. Container engines make names with underscores.
var hostSyntax = regexp.MustCompile(`^([a-z0-9_][a-z0-9_-]{0,62}\.)*[a-z0-9_][a-z0-9_-]{0,62}\.?$`)

// numericEnd matches a name whose last label is a number, such as a mistyped IP address.
var numericEnd = regexp.MustCompile(`(^|\.)[0-9]+\.?$`)

// backendHost is a value of the column wg_ip.
type backendHost struct {
	name string     // "" for an IP address
	ip   netip.Addr // zero for a name that has to be resolved
}

// parseBackendHost reads an IP address or a host name. localhost is 127.0.0.1 without a lookup.
func parseBackendHost(s string) (backendHost, error) {
	ip, err := parseBackendIP(s)
	if err == nil || ip.IsValid() {
		return backendHost{ip: ip}, err
	}
	switch name := strings.ToLower(strings.TrimSpace(s)); {
	case name == "localhost" || name == "localhost.":
		return backendHost{name, netip.AddrFrom4([4]byte{127, 0, 0, 1})}, nil
	case len(name) <= maxHostBytes && hostSyntax.MatchString(name) && !numericEnd.MatchString(name):
		return backendHost{name: name}, nil
	}
	return backendHost{}, fmt.Errorf("%q is not an IP address or a host name", clip(s))
}

func (b *Backend) setHost(h backendHost) {
	b.Host, b.Addr = h.name, netip.AddrPortFrom(h.ip, b.Addr.Port())
}

// HostPort returns the address as the row has it: host:port or ip:port.
func (b *Backend) HostPort() string {
	if b.Host == "" {
		return b.Addr.String()
	}
	return fmt.Sprintf("%s:%d", b.Host, b.Addr.Port())
}
