package netx

import (
	"net"
	"net/netip"
	"slices"
)

// This file finds the address at which other machines probably reach this one, and notices when
// that has changed. It reads the kernel's routes and interfaces, and sends no packet.

// GuessHost returns the first of these that exists: the private address that leads to the seeds, the source
// address of the default route, a private IPv4 address of an interface, any global one, 127.0.0.1.
func GuessHost(seeds []netip.Addr) netip.Addr {
	usual := usualAddr()
	if a, found := seedSource(usual, seeds, sourceForSeed); found {
		return a
	}
	return usual
}

// DependsOnSeeds reports whether seeds can change the result of GuessHost.
func DependsOnSeeds() bool {
	usual := usualAddr()
	isAlternative := func(a netip.Addr) bool { return a != usual && isPrivate(a) && a.Is4() == usual.Is4() }
	return isPrivate(usual) && slices.ContainsFunc(LocalAddrs(), isAlternative)
}

// seedSource returns the address from which this machine reaches all seeds of the family of usual, if that is
// another one than usual, and all these addresses are private. The default route of a task in Docker Swarm, or of a
// VM behind its host's NAT, has an address that its peers cannot dial.
func seedSource(usual netip.Addr, seeds []netip.Addr, sourceFor func(netip.Addr) netip.Addr) (common netip.Addr, found bool) {
	if !isPrivate(usual) {
		return netip.Addr{}, false
	}
	for _, seed := range seeds {
		seed = seed.Unmap()
		if seed.IsLoopback() || seed.Is4() != usual.Is4() {
			continue
		}
		source := sourceFor(seed)
		if !source.IsValid() {
			continue
		}
		isOtherPrivateNetwork := source != usual && isPrivate(source) && isPrivate(seed)
		agreesWithEarlierSeeds := !found || source == common
		if !isOtherPrivateNetwork || !agreesWithEarlierSeeds {
			return netip.Addr{}, false
		}
		common, found = source, true
	}
	return common, found
}

// sourceForSeed is sourceFor, except for a seed that this machine has as a /32 or /128. Such an address may move to
// another machine, as with keepalived, or be on all of them, as with IPVS. For that seed it returns the machine's
// own address in the seed's network, or the zero value.
func sourceForSeed(seed netip.Addr) netip.Addr {
	source := sourceFor(seed)
	if source != seed {
		return source
	}
	addrs, _ := net.InterfaceAddrs()
	prefixes := parsePrefixes(addrs)
	if !slices.Contains(prefixes, netip.PrefixFrom(seed, seed.BitLen())) {
		return source
	}
	for _, p := range prefixes {
		if !p.IsSingleIP() && p.Contains(seed) {
			return p.Addr()
		}
	}
	return netip.Addr{}
}

// isPrivate reports whether a belongs to a private network, which includes the range of carrier-grade NAT.
func isPrivate(a netip.Addr) bool { return a.IsGlobalUnicast() && IsPrivate(a) }

// usualAddr is GuessHost without seeds.
func usualAddr() netip.Addr {
	if a := defaultSource(); a.IsValid() {
		return a
	}
	global := slices.DeleteFunc(LocalAddrs(), func(a netip.Addr) bool { return !a.IsGlobalUnicast() })
	if i := slices.IndexFunc(global, func(a netip.Addr) bool { return a.IsPrivate() && a.Is4() }); i >= 0 {
		return global[i]
	}
	if len(global) > 0 {
		return global[0]
	}
	return netip.AddrFrom4([4]byte{127, 0, 0, 1})
}

// defaultSource returns the address from which the kernel would send to the internet, or the zero value. It asks
// for documentation addresses (RFC 5737 and 3849). Unlike the first private address, the result is never that of
// a container bridge.
func defaultSource() netip.Addr {
	for _, to := range []string{"192.0.2.1", "2001:db8::1"} {
		if a := sourceFor(netip.MustParseAddr(to)); a.IsGlobalUnicast() {
			return a
		}
	}
	return netip.Addr{}
}

// sourceFor returns the address from which the kernel would send to an address, or the zero value if it has no route.
func sourceFor(to netip.Addr) netip.Addr {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 9)))
	if err != nil {
		return netip.Addr{}
	}
	defer c.Close()
	return c.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// LocalAddrs returns the addresses of this machine's interfaces that are up.
func LocalAddrs() []netip.Addr {
	var all []netip.Addr
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		addrs, _ := i.Addrs()
		all = append(all, parseAll(addrs)...)
	}
	return all
}

// LANs returns the networks in which this machine has neighbours: not loopback, and none of a tunnel.
func LANs() (all []netip.Prefix) {
	interfaces, _ := net.Interfaces()
	for _, i := range interfaces {
		if i.Flags&(net.FlagLoopback|net.FlagPointToPoint) == 0 {
			addrs, _ := i.Addrs()
			all = append(all, parsePrefixes(addrs)...)
		}
	}
	return all
}

// HostHas reports whether an interface has this address, even one that is down. It is cheaper than LocalAddrs. It returns
// true if it cannot tell.
func HostHas(a netip.Addr) bool {
	addrs, err := net.InterfaceAddrs()
	return err != nil || slices.Contains(parseAll(addrs), a)
}

func parseAll(addrs []net.Addr) (all []netip.Addr) {
	for _, p := range parsePrefixes(addrs) {
		all = append(all, p.Addr().Unmap())
	}
	return all
}

func parsePrefixes(addrs []net.Addr) (all []netip.Prefix) {
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			all = append(all, p)
		}
	}
	return all
}
