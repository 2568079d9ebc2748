package netx

import (
	"net/netip"
	"strings"
	"testing"
)

func TestSeedSource(t *testing.T) {
	for name, c := range map[string]struct {
		usual  string
		routes string // of each seed, as SEED=SOURCE
		want   string // empty: usual stays
	}{
		"a task in Docker Swarm":        {"172.18.0.3", "10.0.1.2=10.0.1.3 10.0.1.3=10.0.1.3", "10.0.1.3"},
		"a VM behind the NAT of a host": {"10.0.2.15", "192.168.56.10=192.168.56.11", "192.168.56.11"},
		"a VPN in the range of CGNAT":   {"192.168.1.5", "100.64.0.1=100.64.0.7", "100.64.0.7"},
		"unique local addresses":        {"fd00:1::2", "fd00:2::1=fd00:2::2", "fd00:2::2"},
		"seeds that say nothing":        {"10.0.2.15", "127.0.1.1=127.0.0.1 fd00::1=fd00::2 10.9.0.1= 10.0.1.2=10.0.1.3", "10.0.1.3"},
		"no seeds":                      {"172.18.0.3", "", ""},
		"a public machine":              {"192.0.2.7", "10.0.1.2=10.0.1.3", ""},
		"a seed on the default route":   {"192.168.1.5", "10.8.0.1=10.8.0.2 192.168.1.6=192.168.1.5", ""},
		"a public seed through a VPN":   {"192.168.1.5", "192.0.2.1=10.8.0.2", ""},
		"a public source":               {"192.168.1.5", "10.8.0.1=192.0.2.7", ""},
		"a link-local source":           {"192.168.1.5", "10.8.0.1=169.254.0.7", ""},
		"seeds in two private networks": {"192.168.1.5", "10.8.0.1=10.8.0.2 10.9.0.1=10.9.0.2", ""},
	} {
		var seeds []netip.Addr
		sources := map[netip.Addr]netip.Addr{}
		for route := range strings.FieldsSeq(c.routes) {
			to, from, _ := strings.Cut(route, "=")
			seed := netip.MustParseAddr(to)
			seeds = append(seeds, seed)
			sources[seed], _ = netip.ParseAddr(from)
		}
		want, _ := netip.ParseAddr(c.want)
		got, found := seedSource(netip.MustParseAddr(c.usual), seeds, func(to netip.Addr) netip.Addr { return sources[to] })
		if got != want || found != want.IsValid() {
			t.Errorf("%s: got %v, %v; want %q", name, got, found, c.want)
		}
	}
}

func TestYieldsTo(t *testing.T) {
	ip := netip.MustParseAddr
	lan, vpn, v6 := ip("192.168.1.5"), ip("10.8.0.2"), ip("fd00:1::2")
	privacy, newPrefix := ip("fd00:1::3"), ip("fd00:2::2")
	for name, c := range map[string]struct {
		inUse GuessedHost
		next  netip.Addr
		now   situation
		want  bool
	}{
		"a new lease":                      {GuessedHost{lan, true}, vpn, situation{route: vpn, isLost: true}, true},
		"between two leases":               {GuessedHost{lan, true}, v6, situation{route: v6, isLost: true}, false},
		"no address is left":               {GuessedHost{lan, false}, ip("127.0.0.1"), situation{isLost: true}, false},
		"the first address":                {GuessedHost{ip("127.0.0.1"), false}, lan, situation{}, true},
		"a VPN takes the default route":    {GuessedHost{lan, true}, vpn, situation{route: vpn}, false},
		"the seeds choose another address": {GuessedHost{lan, true}, vpn, situation{route: lan, bySeeds: true}, true},
		"a seed is on the default route":   {GuessedHost{vpn, false}, lan, situation{route: lan}, true},
		"another interface and no route":   {GuessedHost{lan, false}, vpn, situation{}, false},
		"a new prefix":                     {GuessedHost{v6, true}, newPrefix, situation{route: newPrefix, isDeprecated: true}, true},
		"a second prefix":                  {GuessedHost{v6, true}, newPrefix, situation{route: newPrefix}, false},
		"a new privacy address":            {GuessedHost{v6, false}, privacy, situation{bySeeds: true, isDeprecated: true}, false},
		"a privacy address has ended":      {GuessedHost{v6, true}, privacy, situation{route: privacy, isLost: true}, true},
	} {
		if got := c.inUse.yieldsTo(c.next, c.now); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
