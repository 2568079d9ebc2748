package overlay

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/wg"
)

// GatewayProblem is a plain device that this POP reaches neither by a tunnel nor through the device's gateway.
type GatewayProblem struct {
	Device        wg.Device
	Text, Command string
}

// Affects reports whether an address belongs to the device, or to a network behind it.
func (p *GatewayProblem) Affects(a netip.Addr) bool {
	isOwn := a.IsValid() && (a == p.Device.Four || a == p.Device.Six)
	return isOwn || slices.ContainsFunc(p.Device.Routes, func(r netip.Prefix) bool { return r.Contains(a) })
}

// GatewayProblems explains why backends on plain devices may be unreachable. A device that is off or ignores echo
// requests can be in the list too, so an entry alone is no reason for a warning.
func (o *Overlay) GatewayProblems() (all []GatewayProblem) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.device == nil {
		return nil
	}
	for _, d := range o.roster.Devices {
		p := GatewayProblem{Device: d}
		if d.Unlisted {
			p.Text, p.Command = o.unlistedProblemLocked(&d)
		} else if !d.Tunnels(o.node) {
			p.Text, p.Command = o.viaProblemLocked(&d)
		}
		if p.Text != "" {
			all = append(all, p)
		}
	}
	return all
}

// unlistedProblemLocked describes a device whose file does not list this POP. It returns "" if the device answers.
func (o *Overlay) unlistedProblemLocked(d *wg.Device) (text, command string) {
	if gateway, _ := findPOP(o.roster.POPs, d.Gateway); !gateway.Alive {
		return silentGateway(d, d.Gateway), exportCommand(d)
	}
	if e := o.echoes[gatewayEcho(d)]; e != nil && e.lost&1 == 0 {
		return "", ""
	}
	cause := "the file's gateway is gone or does not forward this POP's packets"
	if d.Gateway == o.node {
		cause = "the file's gateway is gone"
	}
	return fmt.Sprintf("unless WireGuard device %s is down, its file does not list this POP, and %s; install a new file on the device", d.Name, cause), exportCommand(d)
}

// viaProblemLocked describes a device whose --via does not name this POP. It returns "" if its gateway is alive.
func (o *Overlay) viaProblemLocked(d *wg.Device) (text, command string) {
	for i, name := range d.Via {
		switch gateway, found := findPOP(o.roster.POPs, name); {
		case !found:
		case !gateway.Alive:
			return silentGateway(d, name), exportCommand(d)
		case i > 0:
			return fmt.Sprintf("POP %s, the first gateway of WireGuard device %s, is gone; install a new file on the device, unless it has got one since", d.Via[0], d.Name), exportCommand(d)
		default:
			return "", ""
		}
	}
	text = fmt.Sprintf("the gateway of WireGuard device %s is gone (--via %s); remove the device, and add it with another --via", d.Name, strings.Join(d.Via, ","))
	return text, "edgeproxy wg peer remove " + d.Name
}

func silentGateway(d *wg.Device, gateway string) string {
	return fmt.Sprintf("POP %s, the gateway of WireGuard device %s, does not answer; if it is gone, run \"edgeproxy pop forget %[1]s\" and install a new file on the device", gateway, d.Name)
}

func exportCommand(d *wg.Device) string { return "edgeproxy wg export " + d.Name }
