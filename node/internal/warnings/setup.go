package warnings

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/node/internal/installation"
	"github.com/edgeproxy/edgeproxy/node/internal/poptags"
)

// setup returns the warnings about the machine and the settings of the POP with this status.
func setup(st api.Status) (all []api.Warning) {
	if i := slices.IndexFunc(st.Members, func(m api.Member) bool { return m.Name == st.Node }); i >= 0 {
		all = append(otherFamily(st.Members[i], st.Members), differentSettings(st.Members[i], st.Members)...)
	}
	if kind := installation.NetworkFileSystem(st.DB); kind != "" {
		all = append(all, api.Warning{Help: "network-file-system", Text: fmt.Sprintf("%s is on a network file system (%s), where SQLite can damage it; move its directory to a local disk", st.DB, kind)})
	}
	return all
}

// differentSettings returns a warning for each setting that must be the same on all POPs, and is not.
func differentSettings(self api.Member, members []api.Member) (all []api.Warning) {
	differing := map[string][]string{}
	for _, m := range members {
		if m.Status == membership.StatusAlive {
			for _, name := range poptags.DifferentSettings(self.Tags, m.Tags) {
				differing[name] = append(differing[name], m.Name)
			}
		}
	}
	for _, name := range poptags.SharedSettings {
		if pops := differing[name]; pops != nil {
			all = append(all, api.Warning{Help: "settings-differ", Text: fmt.Sprintf("the setting %s differs between %s and %s; give all POPs the same value, and restart them", name, self.Name, Names(pops))})
		}
	}
	return all
}

// otherFamily returns a warning if POPs advertise addresses of a family for which this machine has no route.
func otherFamily(self api.Member, members []api.Member) []api.Warning {
	own, _ := netip.ParseAddrPort(self.Addr)
	var names []string
	var peer netip.AddrPort
	for _, m := range members {
		if at, err := netip.ParseAddrPort(m.Addr); err == nil && at.Addr().Is4() != own.Addr().Is4() && m.Status != membership.StatusLeft {
			names, peer = append(names, fmt.Sprintf("%s (%s)", m.Name, at.Addr())), at
		}
	}
	if names == nil || hasRoute(peer) {
		return nil
	}
	missing, present := "IPv4", "IPv6"
	if peer.Addr().Is6() {
		missing, present = present, missing
	}
	text := fmt.Sprintf("%s has no %s route to %s; give its machine %[2]s, or set advertise_addr of those POPs to an %[4]s address", self.Name, missing, Names(names), present)
	return []api.Warning{{Help: "address-family", Text: text, Command: "edgeproxy pop members"}}
}

// hasRoute reports whether the kernel has a route to addr. It sends nothing.
func hasRoute(addr netip.AddrPort) bool {
	c, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(addr))
	return err == nil && c.Close() == nil
}
