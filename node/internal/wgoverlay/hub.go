package wgoverlay

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
)

// droppedAfter is the number of echo requests in a row that must be lost behind a hub that answers.
const droppedAfter = 5

// hubProbe tests whether a hub forwards the packets of one address family. It pings one POP behind a hub at
// a time, and keeps that POP until it answers.
type hubProbe struct {
	target hubTarget
	lost   int // requests in a row
}

// hubTarget is a POP that this one reaches through a hub.
type hubTarget struct {
	name, hub string
	addr      netip.Addr
}

// probeHub sends the next request of a probe.
func (o *Overlay) probeHub(ctx context.Context, probe *hubProbe, ipv6 bool) {
	o.mu.Lock()
	if targets := o.hubTargetsLocked(ipv6); len(targets) == 0 {
		*probe = hubProbe{}
	} else if probe.lost == 0 || !slices.Contains(targets, probe.target) {
		*probe = hubProbe{target: targets[rand.N(len(targets))]}
	}
	d, addr := o.device, probe.target.addr
	o.mu.Unlock()
	if d == nil || !addr.IsValid() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, echoTimeout)
	defer cancel()
	_, err := d.Ping(ctx, addr)
	o.mu.Lock()
	defer o.mu.Unlock()
	if probe.lost++; err == nil {
		probe.lost = 0
	}
}

// hubTargetsLocked returns the live POPs behind hubs that have answered their last echo request.
func (o *Overlay) hubTargetsLocked(ipv6 bool) (all []hubTarget) {
	hubs := map[netip.Addr]string{}
	for _, peer := range o.plan.Peers {
		if e := o.echoes[peer.Name]; e != nil && e.lost&1 == 0 && (!ipv6 || o.noIPv6 == "") {
			for _, p := range peer.AllowedIPs {
				hubs[p.Addr()] = peer.Name
			}
		}
	}
	for _, p := range o.roster.POPs {
		addr := p.Four
		if ipv6 {
			addr = p.Six
		}
		if hub := hubs[addr]; p.Alive && hub != "" && hub != p.Name {
			all = append(all, hubTarget{p.Name, hub, addr})
		}
	}
	return all
}

// HubProblems describes the hubs that do not forward this POP's packets.
func (o *Overlay) HubProblems() (texts []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range o.hubProbes {
		remedy := "its firewall must forward them, and Docker's does not: iptables -I FORWARD -i %[4]s -o %[4]s -j ACCEPT"
		if p.target.addr.Is6() {
			remedy = "it needs net.ipv6.conf.all.forwarding=1, and: ip6tables -I FORWARD -i %[4]s -o %[4]s -j ACCEPT"
		}
		if p.lost >= droppedAfter {
			texts = append(texts, fmt.Sprintf("the hub %s answers, but packets through it to %s (%s) are lost; "+remedy, p.target.hub, p.target.name, p.target.addr, o.cfg.WGInterface))
		}
	}
	return texts
}
