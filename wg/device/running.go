package device

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// ForRunning converts a wg-quick(8) file for "wg syncconf" on an existing interface of this
// machine. The result keeps what the file does not have: the interface's private key, port and
// firewall mark, and its peers outside the overlay. It returns an error if there is no such
// WireGuard interface or it cannot be read.
func ForRunning(file, name string) (string, error) {
	client, err := wgctrl.New()
	if err != nil {
		return "", fmt.Errorf("cannot read interface %s: %w", name, err)
	}
	defer client.Close()
	d, err := client.Device(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("there is no WireGuard interface %s: \"wg show interfaces\" lists the existing interfaces", name)
	case errors.Is(err, fs.ErrPermission):
		return "", fmt.Errorf("cannot read interface %s: %w: run this as root", name, err)
	case err != nil:
		return "", fmt.Errorf("cannot read interface %s: %w", name, err)
	}
	return forRunning(file, d), nil
}

// forRunning is ForRunning for an interface whose state d was already read.
func forRunning(file string, d *wgtypes.Device) string {
	var b strings.Builder
	fmt.Fprintf(&b, "[Interface]\nPrivateKey = %s\n", d.PrivateKey)
	if d.ListenPort != 0 {
		fmt.Fprintf(&b, "ListenPort = %d\n", d.ListenPort)
	}
	if d.FirewallMark != 0 {
		fmt.Fprintf(&b, "FwMark = %#x\n", d.FirewallMark)
	}
	_, peers, _ := strings.Cut(file, "\n[Peer]\n")
	if peers != "" {
		b.WriteString("\n[Peer]\n" + strings.TrimRight(peers, "\n") + "\n")
	}
	overlayNetworks, keys := peersInFile(file)
	for _, p := range d.Peers {
		outside := outsideNetworks(overlayNetworks, p.AllowedIPs)
		if slices.Contains(keys, p.PublicKey.String()) || len(outside) == 0 && len(p.AllowedIPs) > 0 { // a POP that has left
			continue
		}
		p.AllowedIPs = outside // the last peer that names a network gets it
		writePeer(&b, p)
	}
	return b.String()
}

// peersInFile returns the allowed IPs and the public keys of all peers in a file.
func peersInFile(file string) (networks []netip.Prefix, keys []string) {
	for line := range strings.Lines(file) {
		name, value, _ := strings.Cut(line, "=")
		switch value = strings.TrimSpace(value); strings.TrimSpace(name) {
		case "AllowedIPs":
			for text := range strings.SplitSeq(value, ",") {
				if p, err := netip.ParsePrefix(strings.TrimSpace(text)); err == nil {
					networks = append(networks, p)
				}
			}
		case "PublicKey":
			keys = append(keys, value)
		}
	}
	return networks, keys
}

// outsideNetworks returns the allowed IPs that are in none of the given networks.
func outsideNetworks(networks []netip.Prefix, allowed []net.IPNet) []net.IPNet {
	return slices.DeleteFunc(slices.Clone(allowed), func(a net.IPNet) bool {
		addr, _ := netip.AddrFromSlice(a.IP)
		bits, _ := a.Mask.Size()
		return slices.ContainsFunc(networks, func(n netip.Prefix) bool { return n.Bits() <= bits && n.Contains(addr.Unmap()) })
	})
}

func writePeer(b *strings.Builder, p wgtypes.Peer) {
	var allowed []string
	for _, a := range p.AllowedIPs {
		allowed = append(allowed, a.String())
	}
	fmt.Fprintf(b, "\n[Peer]\nPublicKey = %s\n", p.PublicKey)
	if p.PresharedKey != (wgtypes.Key{}) {
		fmt.Fprintf(b, "PresharedKey = %s\n", p.PresharedKey)
	}
	if len(allowed) > 0 {
		fmt.Fprintf(b, "AllowedIPs = %s\n", strings.Join(allowed, ", "))
	}
	if p.Endpoint != nil {
		fmt.Fprintf(b, "Endpoint = %s\n", p.Endpoint)
	}
	if p.PersistentKeepaliveInterval > 0 {
		fmt.Fprintf(b, "PersistentKeepalive = %d\n", p.PersistentKeepaliveInterval/time.Second)
	}
}
