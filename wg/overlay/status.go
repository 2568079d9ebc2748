package overlay

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/netx"
	"github.com/edgeproxy/edgeproxy/wg"
	"github.com/edgeproxy/edgeproxy/wg/device"
)

// Status returns the state of the overlay, for the API.
func (o *Overlay) Status() (api.WG, error) {
	hubProblems := o.HubProblems()
	o.mu.Lock()
	defer o.mu.Unlock()
	v := api.WG{Mode: "off", Addresses: []string{}, Problems: []string{}, Peers: []api.WGPeerStatus{}}
	if o.isOff() {
		return v, nil
	}
	v.Mode, v.Interface, v.Port, v.Topology, v.Error = "", o.cfg.WGInterface, uint16(o.cfg.WGPort), o.cfg.WGTopology, o.failure
	current, next := o.keys.public()
	v.PublicKey, v.NextKey = current.String(), next.String()
	for _, p := range o.problems {
		v.Problems = append(v.Problems, p.String())
	}
	if why := o.ownRow.failure.Load(); why != nil {
		v.Problems = append(v.Problems, *why)
	}
	if o.noIPv6 != "" {
		v.Problems = append(v.Problems, "without IPv6: "+o.noIPv6)
	}
	v.Hub = o.layout.Hub(o.node, o.roster)
	if o.device == nil {
		return v, nil
	}
	v.Mode = string(o.mode)
	v.Problems = append(append(v.Problems, o.tunnelProblems()...), hubProblems...)
	v.Addresses = texts(o.addrs)
	peers, err := o.device.Peers()
	if err != nil {
		return v, err
	}
	names := o.peerNames()
	for _, s := range peers {
		p := api.WGPeerStatus{
			Name: names[s.Key], PublicKey: s.Key.String(), AllowedIPs: texts(s.AllowedIPs), Received: s.Received, Sent: s.Sent,
		}
		if s.Endpoint.IsValid() {
			p.Endpoint = s.Endpoint.String()
		}
		if !s.Handshake.IsZero() {
			p.Handshake = s.Handshake.UTC()
		}
		p.Kind, p.Region = kindOf(o.roster, p.Name)
		if e := o.echoes[p.Name]; e != nil && e.sent > 0 && len(s.AllowedIPs) > 0 {
			p.Loss = new(e.loss())
			if e.rtt > 0 {
				p.RTT = new(float64(e.rtt) / float64(time.Millisecond))
			}
		}
		v.Peers = append(v.Peers, p)
	}
	slices.SortFunc(v.Peers, func(a, b api.WGPeerStatus) int {
		return strings.Compare(a.Name+"\x00"+a.PublicKey, b.Name+"\x00"+b.PublicKey)
	})
	if problem := o.mtuProblemLocked(v.Peers); problem != "" {
		v.Problems = append(v.Problems, problem)
	}
	return v, nil
}

// Summary returns the state of the overlay in one line, or "" if it is off.
func (o *Overlay) Summary(now time.Time) string {
	v, err := o.Status()
	if v.Mode == "off" {
		return ""
	}
	if err != nil {
		return "the state of the tunnels is unknown: " + err.Error()
	}
	up, all := 0, 0
	for _, p := range v.Peers {
		if len(p.AllowedIPs) == 0 {
			continue // an old or a next key of a POP, or a device whose file lacks this POP
		}
		if all++; !p.Handshake.IsZero() && now.Sub(p.Handshake) < handshakeTimeout {
			up++
		}
	}
	text := fmt.Sprintf("%s, %d of %d tunnels up", v.Mode, up, all)
	if v.Mode == "" {
		text = "down"
	}
	if v.Error != "" {
		text += ": " + v.Error
	}
	if n := len(v.Problems); n > 0 {
		text += fmt.Sprintf("; %d problems, see \"edgeproxy wg status\"", n)
	}
	return text + agentHint(device.Mode(v.Mode), o.cfg.APIAddr)
}

// agentHint returns the end of the summary if the API is open to other machines, but not through the overlay.
func agentHint(mode device.Mode, apiAddr string) string {
	if mode != device.Netstack || netx.IsLoopback(apiAddr) {
		return ""
	}
	return "; in this mode, agents cannot reach the API at the POP's overlay address: for that, give the POP CAP_NET_ADMIN and wg: auto"
}

func texts[T fmt.Stringer](list []T) []string {
	all := make([]string, len(list))
	for i, x := range list {
		all[i] = x.String()
	}
	return all
}

// Export returns the configuration of a POP or plain device for wg-quick. It also works if the
// overlay of this POP is off.
func (o *Overlay) Export(name string) (api.WGFile, error) {
	rows := o.rows.Load()
	roster, _ := wg.Settle(rows.pops, rows.devices, o.networks, o.currentRoster())
	for i := range roster.POPs {
		roster.POPs[i].Alive = true // the file must not depend on which POPs are alive now
	}
	if r := o.replication.Load(); r != nil {
		gateway := findGateways(roster.POPs, (*r).POPs()).preferred
		for i := range roster.Devices {
			roster.Devices[i].Gateway = gateway.Name
		}
	}
	file, ok := o.layout.Export(name, roster, uint16(o.cfg.WGPort), o.mtu())
	if !ok {
		return api.WGFile{}, api.NotFound("POP or peer in the overlay", name)
	}
	return api.WGFile{Name: name, File: file}, nil
}
