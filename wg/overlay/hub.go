package overlay

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/wg"
)

// lastFive is the value of echo.lost if the last five requests were lost.
const lastFive = 0b11111

// behindHubLocked returns the addresses of one live POP that this one reaches through a hub, with the names of
// both. Echo requests to these addresses show whether the hub forwards packets.
func (o *Overlay) behindHubLocked() (addrs []netip.Addr, name, hub string) {
	if o.layout.Topology == wg.FullMesh {
		return nil, "", ""
	}
	for _, p := range o.roster.POPs {
		i := slices.IndexFunc(o.plan.Peers, func(peer wg.Peer) bool { return slices.Contains(peer.AllowedIPs, netip.PrefixFrom(p.Six, 128)) })
		if p.Alive && i >= 0 && o.plan.Peers[i].Name != p.Name {
			addrs = slices.DeleteFunc([]netip.Addr{p.Four, p.Six}, func(a netip.Addr) bool { return !a.IsValid() || a.Is6() && o.noIPv6 != "" })
			return addrs, p.Name, o.plan.Peers[i].Name
		}
	}
	return nil, "", ""
}

// HubProblems describes a hub that answers, but does not forward this POP's packets.
func (o *Overlay) HubProblems() (texts []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	addrs, name, hub := o.behindHubLocked()
	for _, addr := range addrs {
		remedy := "the hub's firewall must forward these packets (Docker's rules do not). On the hub, run: iptables"
		if addr.Is6() {
			remedy = "on the hub, set net.ipv6.conf.all.forwarding=1 and run: ip6tables"
		}
		if far, near := o.echoes["/"+addr.String()], o.echoes[hub]; far != nil && near != nil && far.lost&lastFive == lastFive && near.lost&lastFive == 0 {
			texts = append(texts, fmt.Sprintf("the hub %s answers, but packets through it to %s (%s) are lost; %s -I FORWARD -i %s -o %[5]s -j ACCEPT", hub, name, addr, remedy, o.cfg.WGInterface))
		}
	}
	return texts
}
