package config

import "net/netip"

// DNSListen returns the host:port of the DNS server, or "" if there is none. The default with a
// public zone is port 53, because resolvers ask there.
func (c *Config) DNSListen() string {
	if c.DNSAddr == "" && len(c.PublicZones) > 0 {
		return ":53"
	}
	return c.DNSAddr
}

// parseAddrs parses a list of IP addresses.
func parseAddrs(r raw) ([]netip.Addr, error) {
	var out []netip.Addr
	for _, item := range splitList(r.text) {
		addr, err := netip.ParseAddr(item)
		if err != nil {
			return nil, fault{what: "has " + quote(item) + ", which is not an IP address", hint: "e.g. 203.0.113.10,2001:db8::10"}
		}
		out = append(out, addr.Unmap())
	}
	return out, nil
}

func checkPublicAddrs(all []netip.Addr) error {
	for i, addr := range all {
		if err := checkDialable(addr); err != nil {
			return err
		}
		if i > 1 || i == 1 && addr.Is4() == all[0].Is4() {
			return fault{what: "has two addresses of the same IP version", hint: "give at most one IPv4 and one IPv6 address, e.g. 203.0.113.10,2001:db8::10"}
		}
	}
	return nil
}

// parseZones parses a list of domain names.
func parseZones(r raw) ([]string, error) {
	var out []string
	for _, item := range splitList(r.text) {
		name, _ := parseDomain(raw{text: item}) // returns no error
		out = append(out, name)
	}
	return out, nil
}

func checkZones(all []string) error {
	for i, name := range all {
		if err := checkDomain(name); err != nil {
			return err
		}
		for j, other := range all {
			if i != j && isWithin(name, other) {
				return fault{what: "has " + quote(name) + ", which is a subdomain of " + quote(other), hint: "give zones that do not overlap"}
			}
		}
	}
	return nil
}

// isWithin reports whether a domain name is a zone or below it.
func isWithin(name, zone string) bool {
	return name == zone || len(name) > len(zone) && name[len(name)-len(zone)-1:] == "."+zone
}
