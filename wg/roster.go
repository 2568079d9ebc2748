package wg

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// POP is a POP as its record describes it, and as the planning POP sees it.
type POP struct {
	Name, Region string
	Key          Key
	Next         Key            // key that the POP is changing to, or zero
	Four, Six    netip.Addr     // in the overlay; invalid if the POP has none
	Endpoint     netip.AddrPort // outside the overlay; invalid if other POPs cannot connect to it
	Topology     Topology       // topology that the POP plans with
	Claimed      int64          // when it chose its key and addresses, in milliseconds since 1970; of two conflicting claims the earlier one wins
	Alive        bool           // as the planning POP sees it
	Changed      bool           // whether its device already uses the key in Next
}

// Device is a plain WireGuard device, without edgeproxy: a backend, a laptop, a router.
type Device struct {
	Name, Region string
	Key          Key
	Four, Six    netip.Addr
	Endpoint     netip.AddrPort // invalid if POPs cannot connect to it
	Via          []string       // POPs that have a tunnel with it, or none for all POPs; the first one forwards for the others
	Routes       []netip.Prefix // networks behind it
	Claimed      int64

	Gateway  string // POP that forwards for it if Via is empty; "" for the one with the earliest claim
	Unlisted bool   // its file does not list the planning POP, which therefore sends through the gateway
}

// Tunnels reports whether the POP with this name has a tunnel with the device.
func (d *Device) Tunnels(pop string) bool { return len(d.Via) == 0 || slices.Contains(d.Via, pop) }

// Roster lists the POPs and plain devices of the overlay. Keys and addresses in it are
// unique.
type Roster struct {
	POPs    []POP    // sorted by name
	Devices []Device // sorted by name
}

// Problem is an error in a record, such as a claim to the key of another POP.
type Problem struct {
	Name    string // of the POP or plain device that the record is about
	Message string
}

func (p Problem) String() string { return p.Name + ": " + p.Message }

// holder is the POP or plain device that has a key, an address or a route.
type holder struct {
	name  string
	isPOP bool
}

func (h holder) String() string {
	if h.isPOP {
		return "POP " + h.name
	}
	return "peer " + h.name
}

// claims collects the accepted claims and the problems.
type claims struct {
	previousHolders map[Key]holder // of the keys in the previous roster
	keys            map[Key]holder
	addrs           map[netip.Addr]holder
	routes          map[netip.Prefix]holder
	endpoints       map[netip.Addr]string // addresses outside the overlay that WireGuard sends its packets to, with their holders
	problems        []Problem
}

// Settle resolves conflicting claims to keys, addresses and networks. It returns the roster
// and the problems that it found. Of two claims a POP wins over a plain device, then the
// earlier claim wins, then the name that sorts first, so all POPs get the same result. A
// key stays with its holder in the previous roster, whatever time another claim has. An address
// does not, so a holder of the cluster key can take another POP's IPv4 address by backdating a claim.
//
// A POP or device with the current key of another one is left out. If it claims another
// one's address it only loses that address. Settle does not change the given slices.
func Settle(pops []POP, devices []Device, networks Networks, previous Roster) (Roster, []Problem) {
	previousHolders := make(map[Key]holder, len(previous.POPs)+len(previous.Devices))
	for _, p := range previous.POPs {
		previousHolders[p.Key] = holder{p.Name, true}
		if p.Next != (Key{}) {
			previousHolders[p.Next] = holder{p.Name, true}
		}
	}
	for _, d := range previous.Devices {
		previousHolders[d.Key] = holder{d.Name, false}
	}
	type claim struct {
		holder
		hadKey  bool
		claimed int64
		pop     *POP
		device  *Device
	}
	pops, devices = slices.Clone(pops), slices.Clone(devices)
	candidates := make([]claim, 0, len(pops)+len(devices))
	for i := range pops {
		p := &pops[i]
		h := holder{p.Name, true}
		candidates = append(candidates, claim{holder: h, hadKey: previousHolders[p.Key] == h, claimed: p.Claimed, pop: p})
	}
	for i := range devices {
		d := &devices[i]
		h := holder{d.Name, false}
		candidates = append(candidates, claim{holder: h, hadKey: previousHolders[d.Key] == h, claimed: d.Claimed, device: d})
	}
	byClaim := func(a, b claim) int {
		return cmp.Or(trueFirst(a.holder.isPOP, b.holder.isPOP), cmp.Compare(a.claimed, b.claimed), cmp.Compare(a.name, b.name))
	}
	c := claims{previousHolders: previousHolders, keys: map[Key]holder{}, addrs: map[netip.Addr]holder{}, routes: map[netip.Prefix]holder{}, endpoints: map[netip.Addr]string{}}
	// Keys come first. Previous holders keep theirs, and keys in use come before next keys.
	// Addresses are assigned after that, in the order of the claims alone.
	slices.SortFunc(candidates, func(a, b claim) int { return cmp.Or(trueFirst(a.hadKey, b.hadKey), byClaim(a, b)) })
	popNames := map[string]bool{}
	for _, x := range candidates {
		popNames[x.name] = popNames[x.name] || x.pop != nil
	}
	candidates = slices.DeleteFunc(candidates, func(x claim) bool {
		if x.pop != nil {
			return !c.claimKey(x.pop.Key, x.holder)
		}
		if popNames[x.name] {
			c.addProblem(x.holder, "rejected: a POP has the same name; add the WireGuard peer under another name")
			return true
		}
		return !c.claimKey(x.device.Key, x.holder)
	})
	for _, x := range candidates {
		if x.pop != nil {
			c.claimNextKey(x.pop, x.holder)
		}
	}
	slices.SortFunc(candidates, byClaim)
	for _, x := range candidates {
		if x.pop != nil {
			c.checkEndpoint(&x.pop.Endpoint, x.holder, networks)
		} else {
			c.checkEndpoint(&x.device.Endpoint, x.holder, networks)
		}
	}
	var r Roster
	for _, x := range candidates {
		if x.pop != nil {
			c.claimPOPAddresses(x.pop, x.holder, networks)
			r.POPs = append(r.POPs, *x.pop)
		} else {
			c.claimDeviceAddresses(x.device, x.holder, networks)
			r.Devices = append(r.Devices, *x.device)
		}
	}
	slices.SortFunc(r.POPs, func(a, b POP) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(r.Devices, func(a, b Device) int { return cmp.Compare(a.Name, b.Name) })
	return r, c.problems
}

// trueFirst compares two booleans for sorting and puts true before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

func (c *claims) addProblem(h holder, format string, args ...any) {
	c.problems = append(c.problems, Problem{Name: h.name, Message: fmt.Sprintf(format, args...)})
}

// claimNextKey claims the key that a POP is changing to. It clears Next if the key belongs
// or belonged to another one.
func (c *claims) claimNextKey(p *POP, h holder) {
	if p.Next == (Key{}) || p.Next == p.Key {
		return
	}
	if !c.claimKey(p.Next, h) {
		p.Next = Key{}
	}
}

// checkEndpoint clears an endpoint that is inside the overlay, because WireGuard's packets
// would loop. It records all others, so that no route can cover them.
func (c *claims) checkEndpoint(endpoint *netip.AddrPort, h holder, n Networks) {
	if n.Contains(endpoint.Addr()) {
		c.addProblem(h, "endpoint %s rejected: it is inside the overlay; use an address that is reachable without WireGuard", endpoint)
		*endpoint = netip.AddrPort{}
	}
	if endpoint.IsValid() {
		c.endpoints[endpoint.Addr().Unmap()] = h.String()
	}
}

// claimKey reports whether h may have the key. Otherwise it adds a problem.
func (c *claims) claimKey(k Key, h holder) bool {
	owner, taken := c.keys[k]
	if previous, known := c.previousHolders[k]; !taken && known && previous != h {
		owner, taken = previous, true
	}
	if taken {
		c.addProblem(h, "rejected: it uses the WireGuard key of %s, %s; give it a different key (\"edgeproxy wg rotate\" on a POP)", owner, k)
		return false
	}
	c.keys[k] = h
	return true
}

func (c *claims) claimPOPAddresses(p *POP, h holder, n Networks) {
	if want := n.POPSix(p.Name); p.Six.IsValid() && p.Six != want { // invalid on machines without IPv6
		c.addProblem(h, "reports the IPv6 address %s, but the overlay address derived from its name is %s: check that all POPs have the same --wg-networks", p.Six, want)
		p.Six = want
	}
	if p.Six.IsValid() {
		c.addrs[p.Six] = h // a 64-bit hash of the name, so no other POP has it
	}
	p.Four = c.claimAddress(p.Four, h, n)
}

func (c *claims) claimDeviceAddresses(d *Device, h holder, n Networks) {
	d.Six, d.Four = c.claimAddress(d.Six, h, n), c.claimAddress(d.Four, h, n)
	var routes []netip.Prefix
	for _, r := range d.Routes {
		if c.claimRoute(r, h, n) {
			routes = append(routes, r)
		}
	}
	d.Routes = routes
}

// claimAddress returns a if h may have it, or the zero Addr.
func (c *claims) claimAddress(a netip.Addr, h holder, n Networks) netip.Addr {
	if !a.IsValid() {
		return a
	}
	if !n.Contains(a) {
		c.addProblem(h, "address %s rejected: it is outside the overlay's networks; check that all POPs have the same --wg-networks", a)
		return netip.Addr{}
	}
	if owner, taken := c.addrs[a]; taken {
		c.addProblem(h, "address %s rejected: it is the address of %s; choose another address", a, owner)
		return netip.Addr{}
	}
	c.addrs[a] = h
	return a
}

// claimRoute reports whether r may be routed to the plain device h. It must not overlap
// with another route or with the overlay, and must not contain an endpoint.
func (c *claims) claimRoute(r netip.Prefix, h holder, n Networks) bool {
	minBits := 8 // shorter prefixes cover large parts of the internet
	if r.Addr().Is6() {
		minBits = 16
	}
	addr := r.Addr()
	if !r.IsValid() || r != r.Masked() || r.Bits() < minBits || addr.Is4In6() || addr.IsLoopback() || addr.IsLinkLocalUnicast() || addr.IsMulticast() || addr.IsUnspecified() {
		c.addProblem(h, "route %s rejected: want the network of one site, like 192.168.7.0/24", r)
		return false
	}
	for endpoint, name := range c.endpoints {
		if r.Contains(endpoint) {
			c.addProblem(h, "route %s rejected: it contains the endpoint of %s (%s), which must stay outside the overlay", r, name, endpoint)
			return false
		}
	}
	if n.Four.IsValid() && r.Overlaps(n.Four) || r.Overlaps(n.Six) {
		c.addProblem(h, "route %s rejected: it overlaps with the overlay's own network", r)
		return false
	}
	for existing, existingHolder := range c.routes {
		if existing.Overlaps(r) {
			c.addProblem(h, "route %s rejected: it overlaps with %s of %s; remove one of the two", r, existing, existingHolder)
			return false
		}
	}
	c.routes[r] = h
	return true
}
