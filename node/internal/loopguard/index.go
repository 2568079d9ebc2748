package loopguard

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// listenerIndex finds the POP that listens at an address.
type listenerIndex struct {
	allow     []netip.Prefix
	exact     map[netip.AddrPort]string        // POP or service that has the address
	services  map[uint16]string                // ports that services open at every address of every POP, with the app
	popsAt    map[netip.Addr]map[string]uint16 // POPs at an address, each with the port that it opens at all its addresses, or 0
	localPOPs map[string]uint16                // POPs on this machine, which loopback addresses reach, too; values as in popsAt

	internal      map[netip.AddrPort]string // POPs that listen there for something other than clients
	internalPorts map[uint16]string         // the same at every address of this machine
	local         []netip.Addr              // addresses of this machine

	ports map[uint16]bool // of all listeners above

	atListeners mesh.Subset // the backends with the address of one of them
}

func newListenerIndex(allow []netip.Prefix, local []netip.Addr) *listenerIndex {
	return &listenerIndex{
		allow: allow, exact: map[netip.AddrPort]string{}, services: map[uint16]string{},
		popsAt: map[netip.Addr]map[string]uint16{}, localPOPs: map[string]uint16{},
		internal: map[netip.AddrPort]string{}, internalPorts: map[uint16]string{}, local: local,
	}
}

// setPorts sets ports. Most backends have another port than any listener, and need no closer look.
func (x *listenerIndex) setPorts() {
	x.ports = map[uint16]bool{}
	for _, listeners := range []map[netip.AddrPort]string{x.exact, x.internal} {
		for at := range listeners {
			x.ports[at.Port()] = true
		}
	}
	for port := range x.services {
		x.ports[port] = true
	}
	for port := range x.internalPorts {
		x.ports[port] = true
	}
	for _, pops := range append(slices.Collect(maps.Values(x.popsAt)), x.localPOPs) {
		for _, port := range pops {
			x.ports[port] = true
		}
	}
}

// isLocal reports whether an address is one of this machine.
func (x *listenerIndex) isLocal(a netip.Addr) bool {
	return a.IsLoopback() || slices.Contains(x.local, a)
}

// allowed reports whether the operator allows backends at this address.
func (x *listenerIndex) allowed(a netip.Addr) bool { return contains(x.allow, a) }

// addPOP adds the client listener of a POP. onThisMachine is true if the POP runs on this machine.
func (x *listenerIndex) addPOP(name, listen string, addrs []netip.Addr, onThisMachine bool) {
	port := uint16(0)
	// A loopback address of another machine cannot be reached from here.
	if at, err := netip.ParseAddrPort(listen); err == nil && (onThisMachine || !at.Addr().IsLoopback()) {
		x.exact[netip.AddrPortFrom(canonical(at.Addr()), at.Port())] = "POP " + name
	} else if anyPort, ok := strings.CutPrefix(listen, ":"); ok {
		n, _ := strconv.ParseUint(anyPort, 10, 16)
		port = uint16(n)
	}
	if onThisMachine {
		x.localPOPs[name] = port
	}
	for _, a := range addrs {
		if x.popsAt[a] == nil {
			x.popsAt[a] = map[string]uint16{}
		}
		x.popsAt[a][name] = port
	}
}

// addService adds a listener that a service opens on every POP.
func (x *listenerIndex) addService(app, addr string) {
	tag := ListenTag(addr)
	if at, err := netip.ParseAddrPort(tag); err == nil {
		x.exact[at] = "every POP, for the app " + app
		return
	}
	if n, err := strconv.ParseUint(strings.TrimPrefix(tag, ":"), 10, 16); err == nil && n > 0 {
		x.services[uint16(n)] = app
	}
}

// owner returns the POP whose client listener has this address, as in "POP us-1", or ""
// if none has. IPv4 addresses embedded in IPv6 (NAT64, 6to4) count, too.
func (x *listenerIndex) owner(at netip.AddrPort) (pop string) {
	for _, a := range append(embeddedIPv4(at.Addr()), canonical(at.Addr())) {
		pop = cmp.Or(pop, x.ownerOf(netip.AddrPortFrom(a, at.Port())))
	}
	return pop
}

func (x *listenerIndex) ownerOf(at netip.AddrPort) string {
	if pop := x.exact[at]; pop != "" {
		return pop
	}
	pops := x.popsAt[at.Addr()]
	if at.Addr().IsLoopback() {
		pops = x.localPOPs
	}
	_, isService := x.services[at.Port()]
	for _, pop := range slices.Sorted(maps.Keys(pops)) {
		if isService || pops[pop] == at.Port() {
			return "POP " + pop
		}
	}
	return ""
}

// internalListener returns the POP that listens at this address for something other
// than clients, for example the API, or "". Embedded IPv4 addresses count, too.
func (x *listenerIndex) internalListener(at netip.AddrPort) string {
	for _, a := range append(embeddedIPv4(at.Addr()), canonical(at.Addr())) {
		if pop := x.internal[netip.AddrPortFrom(a, at.Port())]; pop != "" {
			return pop
		}
		if pop := x.internalPorts[at.Port()]; pop != "" && x.isLocal(a) {
			return pop
		}
	}
	return ""
}

// addInternal adds the listeners for everything but clients: this POP's own, and the ports
// of the others, which count at all addresses of their POP.
func (x *listenerIndex) addInternal(self string, own []string, peers []poplist.POP, addrs map[string][]netip.Addr) {
	for _, addr := range own {
		at, err := netip.ParseAddrPort(addr)
		switch {
		case err != nil:
		case at.Addr().IsUnspecified():
			x.internalPorts[at.Port()] = "POP " + self
		default:
			x.internal[netip.AddrPortFrom(canonical(at.Addr()), at.Port())] = "POP " + self
		}
	}
	for _, p := range peers {
		for _, text := range p.InternalPorts {
			port, err := strconv.ParseUint(text, 10, 16)
			for _, a := range addrs[p.Name] {
				if err == nil {
					x.internal[netip.AddrPortFrom(a, uint16(port))] = "POP " + p.Name
				}
			}
		}
	}
}

// backendsAtListeners returns the backends that have the address of a listener. The first call for an index reads all.
func (x *listenerIndex) backendsAtListeners(all mesh.Backends) mesh.Backends {
	return x.atListeners.Of(all, func(b *mesh.Backend) bool {
		return x.ports[b.Addr.Port()] && (x.internalListener(b.Addr) != "" || x.owner(b.Addr) != "")
	})
}
