package effects

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// ruleDifferences returns the effects of client rules on a path of a site whose target changes. A request must pass
// the rules of the site and of the target. It uses the rules after the change, because compareRules reports the rest.
func (c *comparison) ruleDifferences(site, from, to string) (all []effect) {
	if from == to {
		return nil
	}
	if c.index == nil {
		c.index = newRuleIndex(c.after)
	}
	if lost := c.index.deniedOnlyAt(site, to, from); lost != nil {
		all = append(all, effect{true, "", fmt.Sprintf(" now denies %s: the client rules for app %s apply there", join(lost), to)})
	}
	if gained := c.index.deniedOnlyAt(site, from, to); gained != nil {
		all = append(all, effect{true, "", fmt.Sprintf(" is now open to %s: the client rules for app %s no longer apply there", join(gained), from)})
	}
	return all
}

// ruleIndex has the client rules that are in force.
type ruleIndex struct {
	rules   *access.Rules
	clients map[string][]mesh.Clients // by app: those that its rules name
	denied  map[[3]string][]string    // the results of deniedOnlyAt, which many paths share
}

func newRuleIndex(s *state) *ruleIndex {
	x := &ruleIndex{access.New(s.ClientRules, s.pop.Now), map[string][]mesh.Clients{}, map[[3]string][]string{}}
	for _, r := range s.rules() {
		x.clients[r.App] = append(x.clients[r.App], r.Clients)
	}
	return x
}

// deniedOnlyAt returns the clients that a target denies, and that the site and another target admit, sorted.
func (x *ruleIndex) deniedOnlyAt(site, target, other string) []string {
	key := [3]string{site, target, other}
	names, known := x.denied[key]
	if known {
		return names
	}
	for _, clients := range slices.Concat(x.clients[site], x.clients[target], x.clients[other]) {
		for _, addr := range sampleAddrs(clients) {
			denial := func(app string) *mesh.ClientRule {
				if r := x.rules.Find(addr, app, func(netip.Addr) string { return clients.Country }); r != nil && !r.Allow {
					return r
				}
				return nil
			}
			if r := denial(target); r != nil && denial(site) == nil && denial(other) == nil {
				names = append(names, nameOfSmaller(clients, r.Clients))
			}
		}
	}
	slices.Sort(names)
	x.denied[key] = slices.Compact(names)
	return x.denied[key]
}

// nameOfSmaller describes the clients that two overlapping rules share.
func nameOfSmaller(a, b mesh.Clients) string {
	if b.Network.Bits() > a.Network.Bits() {
		a = b
	}
	if a == (mesh.Clients{}) {
		return "all clients that no other rule names"
	}
	return a.String()
}

// sampleAddrs returns an address of each family, or for a network both its ends: an exception often covers one.
func sampleAddrs(clients mesh.Clients) []netip.Addr {
	if !clients.Network.IsValid() {
		return []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()}
	}
	bytes := clients.Network.Addr().AsSlice()
	for bit := clients.Network.Bits(); bit < 8*len(bytes); bit++ {
		bytes[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(bytes) // the length is valid
	return []netip.Addr{clients.Network.Addr(), last}
}
