package docker

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
)

type address struct {
	addr  string
	local bool // it is valid only on this machine
}

// addresses returns the address in the network of the label edgeproxy.network. Without that label, it returns
// the published addresses, and then those in all networks by name, or those of the host.
// machine is this machine's IP address.
func (d details) addresses(port, machine string) (all []address) {
	add := func(ip, port string, local bool) {
		if ip == "" || net.ParseIP(ip).IsUnspecified() {
			ip = machine
		}
		all = append(all, address{net.JoinHostPort(ip, port), local || machine == "127.0.0.1" || net.ParseIP(ip).IsLoopback()})
	}
	wanted := d.Config.Labels["edgeproxy.network"]
	for _, published := range d.NetworkSettings.Ports[port+"/tcp"] {
		if wanted == "" && published.HostIP != "::" { // Docker lists 0.0.0.0 too
			add(published.HostIP, published.HostPort, false)
		}
	}
	inProject := d.Config.Labels["com.docker.compose.project"] + "_" + wanted
	for _, name := range slices.Sorted(maps.Keys(d.NetworkSettings.Networks)) {
		n := d.NetworkSettings.Networks[name]
		if ip := cmp.Or(n.IPAddress, n.GlobalIPv6Address); ip != "" && (wanted == "" || name == wanted || name == inProject) {
			add(ip, port, true)
		}
	}
	if _, ok := d.NetworkSettings.Networks["host"]; ok && (wanted == "" || wanted == "host") {
		if machine != "127.0.0.1" {
			add(machine, port, false)
		}
		for _, ip := range slices.DeleteFunc(slices.Clone(d.hostIPs), func(ip string) bool { return ip == machine && ip != "127.0.0.1" }) {
			add(ip, port, true)
		}
	}
	return all
}

// sourceIP returns the address from which this machine reaches a POP, or 127.0.0.1 if the POP is on this machine.
func sourceIP(pop string) string {
	client, _ := api.Dial(pop, "") // Run has checked the address
	host := (&url.URL{Host: client.Addr()}).Hostname()
	conn, err := net.DialTimeout("udp", net.JoinHostPort(host, "9"), probeTimeout) // sends nothing
	if err != nil {
		return "127.0.0.1"
	}
	defer conn.Close()
	if ip := conn.LocalAddr().(*net.UDPAddr).IP; !ip.Equal(conn.RemoteAddr().(*net.UDPAddr).IP) {
		return ip.String()
	}
	return "127.0.0.1"
}

// ownNetworks returns the addresses of the agent's machine or container, each with the length of its network's prefix.
// It leaves out anycast addresses, which come and go with the POP.
func ownNetworks() (networks []netip.Prefix) {
	links, _ := net.Interfaces() // none after an error
	for _, link := range links {
		if link.Flags&net.FlagUp == 0 || link.Name == config.AnycastInterface {
			continue
		}
		addrs, _ := link.Addrs()
		for _, a := range addrs {
			if n, err := netip.ParsePrefix(a.String()); err == nil && n.Addr().IsGlobalUnicast() {
				networks = append(networks, n)
			}
		}
	}
	return networks
}

// hostIPs returns the addresses at which an app in the host's network may answer: the agent's own with IPv4 first,
// the gateways of its networks, which are the host if the agent runs in a container, and loopback.
func hostIPs(own []netip.Prefix, networks []network) (all []string) {
	slices.SortStableFunc(own, func(a, b netip.Prefix) int { return a.Addr().BitLen() - b.Addr().BitLen() })
	for _, n := range own {
		all = append(all, n.Addr().String())
	}
	for _, n := range networks {
		for _, config := range n.IPAM.Config {
			gateway, _ := netip.ParseAddr(config.Gateway) // the zero value is in no network
			if n.Driver == "bridge" && slices.ContainsFunc(own, func(p netip.Prefix) bool { return p.Contains(gateway) && p.Addr() != gateway }) {
				all = append(all, config.Gateway)
			}
		}
	}
	return append(all, "127.0.0.1")
}
