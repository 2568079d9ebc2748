// Package loopguard prevents POPs from relaying to POPs, because connections could then go in
// circles. It also keeps clients away from the API and the other internal listeners of all POPs.
//
//	g := loopguard.New("us-1", cfg.AllowBackends)
//	g.SetListenAddrs(clientAddr, apiAddr, dnsAddr) // of this POP
//	g.SetPOPs(pops)                                // the others, after each change of the mesh
//	snap = g.ExcludePOPs(snap)                     // without the backends that are listeners of a POP
//	reason := g.AgentRefusal(snap.Services, addr)  // "" if an agent can register this address
//
// It is used for new snapshots and new backends, not for each connection. The caller reads the
// membership and logs.
package loopguard

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/wg"
)

// Guard has the listen addresses of all POPs, and finds the backends at these addresses. It is
// safe for concurrent use.
type Guard struct {
	self string

	mu            sync.Mutex
	clientAddr    string   // listen address for clients
	internalAddrs []string // listen addresses for everything else
	allow         []netip.Prefix
	peers         []poplist.POP
	peerAddrs     map[string][]netip.Addr // by name, with those in the overlay
	local         []netip.Addr            // addresses of this machine
	localReadAt   time.Time
	last          *listenerIndex // nil after a change of the fields above
	lastServices  []mesh.Service
}

// localInterval is the time for which the addresses of this machine are cached.
const localInterval = 30 * time.Second

// New returns the guard of the POP self. See SetAllowed for allow.
func New(self string, allow []netip.Prefix) *Guard { return &Guard{self: self, allow: allow} }

// SetAllowed changes the networks in which the operator allows backends that are listeners for
// clients or have an unsafe address.
func (g *Guard) SetAllowed(allow []netip.Prefix) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.allow, g.last = allow, nil
}

// Allows reports whether an address is in one of the networks of SetAllowed.
func (g *Guard) Allows(a netip.Addr) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return contains(g.allow, a)
}

// SetListenAddrs sets the addresses at which this POP listens: for clients, and for everything
// else.
func (g *Guard) SetListenAddrs(clients string, internal ...string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.clientAddr, g.internalAddrs, g.last = clients, internal, nil
}

// SetPOPs sets the other POPs, and their addresses in the overlay. It returns true if their listeners
// have changed.
func (g *Guard) SetPOPs(peers []poplist.POP, overlay []wg.POP) (changed bool) {
	addrs := map[string][]netip.Addr{}
	for _, p := range peers {
		addrs[p.Name] = []netip.Addr{p.Addr}
	}
	for _, p := range overlay {
		if addrs[p.Name] != nil {
			addrs[p.Name] = append(addrs[p.Name], p.Four, p.Six)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	changed = !maps.EqualFunc(g.peerAddrs, addrs, slices.Equal) || !slices.EqualFunc(g.peers, peers, func(p, q poplist.POP) bool {
		return p.ClientAddr == q.ClientAddr && slices.Equal(p.InternalPorts, q.InternalPorts)
	})
	if changed {
		g.peers, g.peerAddrs, g.last = peers, addrs, nil
	}
	return changed
}

// index returns the index of the listeners as they are now, including those of the
// services.
func (g *Guard) index(services []mesh.Service, now time.Time) *listenerIndex {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.readLocalLocked(now)
	if g.last != nil && (mesh.SameSlice(services, g.lastServices) || slices.EqualFunc(services, g.lastServices, haveSameListeners)) {
		g.lastServices = services
		return g.last
	}
	index := newListenerIndex(g.allow, g.local)
	index.addInternal(g.self, g.internalAddrs, g.peers, g.peerAddrs)
	index.addPOP(g.self, ListenTag(g.clientAddr), g.local, true)
	for _, p := range g.peers {
		addrs := g.peerAddrs[p.Name]
		index.addPOP(p.Name, p.ClientAddr, addrs, slices.ContainsFunc(addrs, index.isLocal))
	}
	for i := range services {
		for _, addr := range services[i].Listen {
			index.addService(services[i].App, addr)
		}
	}
	index.setPorts()
	g.last, g.lastServices = index, services
	return index
}

func haveSameListeners(a, b mesh.Service) bool {
	return a.App == b.App && slices.Equal(a.Listen, b.Listen)
}

// readLocalLocked reads the addresses of this machine if they are older than localInterval.
func (g *Guard) readLocalLocked(now time.Time) {
	if !g.localReadAt.IsZero() && now.Sub(g.localReadAt) < localInterval {
		return
	}
	g.localReadAt = now
	all, err := net.InterfaceAddrs()
	if err != nil {
		return // keep those known before
	}
	var local []netip.Addr
	for _, a := range all {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			local = append(local, canonical(p.Addr()))
		}
	}
	if !slices.Equal(local, g.local) {
		g.local, g.last = local, nil
	}
}

const allowHint = "add this address to allow_backends (EDGEPROXY_ALLOW_BACKENDS) on the POPs that should use it"

// ExcludePOPs removes backends that are listeners of POPs from a new snapshot. Client
// listeners that an operator allows stay and are marked, so that no other POP's connections
// are sent to them: one hop between POPs is the maximum. Other listeners are never allowed:
// with the API as a backend, every client could change the routing.
func (g *Guard) ExcludePOPs(snap *mesh.Snapshot) *mesh.Snapshot {
	index, allowed := g.index(snap.Services, time.Now()), false
	snap = snap.Without(index.backendsAtListeners(snap.Backends), func(b *mesh.Backend) *mesh.FieldError {
		isAtOtherPOP := b.At != "" && !mesh.Reaches(b.At, g.self, snap.Self.Region) // that POP checks it
		if b.Transport.IsSocket() || isAtOtherPOP {
			return nil
		}
		if pop := index.internalListener(b.Addr); pop != "" {
			return &mesh.FieldError{Field: "port", Message: internalMessage(b.Addr, pop)}
		}
		pop := index.owner(b.Addr)
		if pop == "" {
			return nil
		}
		if index.allowed(b.Addr.Addr()) {
			b.POP, allowed = pop, true
			return nil
		}
		return &mesh.FieldError{Field: "wg_ip", Message: listenerMessage(b.Addr, pop)}
	})
	if allowed {
		snap.POPs = make(map[netip.Addr]bool, len(index.popsAt))
		for a := range index.popsAt {
			snap.POPs[a] = true
		}
	}
	return snap
}

func listenerMessage(at netip.AddrPort, pop string) string {
	return fmt.Sprintf("%s is the listener of %s: a POP does not relay to a POP; give the backend's own address, or %s", at, pop, allowHint)
}

func internalMessage(at netip.AddrPort, pop string) string {
	return fmt.Sprintf("%s is a listener of %s for administrators or other POPs: give the backend's own address", at, pop)
}

// OperatorRefusal returns the reason why an operator cannot create a backend at this
// address, or "": ExcludePOPs would remove it. Without a daemon g is nil and every address
// is accepted.
func (g *Guard) OperatorRefusal(services []mesh.Service, at netip.AddrPort) string {
	if g == nil {
		return ""
	}
	index := g.index(services, time.Now())
	if pop := index.internalListener(at); pop != "" {
		return internalMessage(at, pop)
	}
	if pop := index.owner(at); pop != "" && !index.allowed(at.Addr()) {
		return listenerMessage(at, pop)
	}
	return ""
}

// ResolvedRefusal returns the reason why a host name must not lead to this address, or "". It checks
// more than OperatorRefusal, because the operator may not control the name's zone.
func (g *Guard) ResolvedRefusal(a netip.Addr) string {
	if danger := g.Danger(a); danger != "" {
		return fmt.Sprintf("%s is %s; correct the DNS record", a, danger)
	}
	return ""
}

// Danger returns the kind of an address that ResolvedRefusal refuses, such as "a link-local address", or "".
func (g *Guard) Danger(a netip.Addr) string {
	isAllowed := g.Allows(a) && !a.IsUnspecified() && !a.IsMulticast()
	if a.IsLoopback() || isAllowed {
		return ""
	}
	return unsafeAddress(a)
}

// AgentRefusal returns the reason why an agent cannot register a backend at this address,
// or "". It checks more than OperatorRefusal, because any program that can reach the API
// can register a backend.
func (g *Guard) AgentRefusal(services []mesh.Service, at netip.AddrPort) string {
	index := g.index(services, time.Now())
	if pop := index.internalListener(at); pop != "" {
		return internalMessage(at, pop)
	}
	if index.allowed(at.Addr()) {
		return ""
	}
	if danger := unsafeAddress(at.Addr()); danger != "" {
		return fmt.Sprintf("%s is %s: give the address by which the POPs reach the backend, or %s", at.Addr(), danger, allowHint)
	}
	if pop := index.owner(at); pop != "" {
		return fmt.Sprintf("%s is a listener of %s, not a backend: give the backend's own address, or %s", at, pop, allowHint)
	}
	return ""
}
