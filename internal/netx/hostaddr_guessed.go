package netx

import (
	"encoding/hex"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// GuessedHost is a result of GuessHost that is in use.
type GuessedHost struct {
	addr     netip.Addr
	hadRoute bool // it was the source of the default route
}

// WatchHost returns a GuessedHost for an address that GuessHost has just returned.
func WatchHost(addr netip.Addr) GuessedHost {
	return GuessedHost{addr: addr, hadRoute: addr == defaultSource()}
}

// IsOutdated reports whether the address must be replaced by a new guess.
func (g GuessedHost) IsOutdated(seeds []netip.Addr) bool {
	next := GuessHost(seeds)
	return next != g.addr && g.yieldsTo(next, situation{
		route: defaultSource(), bySeeds: next != usualAddr(),
		isLost: !slices.Contains(LocalAddrs(), g.addr), isDeprecated: isDeprecated(g.addr),
	})
}

// situation is the state of the machine when a new guess differs from the address in use.
type situation struct {
	route                netip.Addr // the source of the default route
	bySeeds              bool       // the seeds have chosen the new guess
	isLost, isDeprecated bool       // of the address in use
}

// yieldsTo reports whether next replaces the address.
func (g GuessedHost) yieldsTo(next netip.Addr, now situation) bool {
	hasSamePrefix := next.Is6() && netip.PrefixFrom(g.addr, 64).Contains(next)
	hasRouteOfFamily := now.route.IsValid() && now.route.Is4() == g.addr.Is4()
	switch {
	case next.IsLoopback():
		return false
	case hasSamePrefix: // privacy addresses are deprecated every day
		return now.isLost
	case now.bySeeds, g.addr.IsLoopback():
		return true
	case !g.hadRoute && now.route.IsValid():
		return true
	case g.hadRoute && !hasRouteOfFamily: // as between two DHCP leases
		return false
	}
	return now.isLost || now.isDeprecated // a VPN that takes over the default route must not take the POP out of the mesh
}

// isDeprecated reports whether Linux keeps an IPv6 address only for open connections.
func isDeprecated(a netip.Addr) bool {
	const flagsColumn, deprecatedFlag = 4, 0x20
	if !a.Is6() {
		return false
	}
	table, _ := os.ReadFile("/proc/net/if_inet6") // other systems have none
	for line := range strings.Lines(string(table)) {
		if columns := strings.Fields(line); len(columns) > flagsColumn && columns[0] == hex.EncodeToString(a.AsSlice()) {
			flags, _ := strconv.ParseUint(columns[flagsColumn], 16, 32)
			return flags&deprecatedFlag != 0
		}
	}
	return false
}
