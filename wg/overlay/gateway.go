package overlay

import (
	"cmp"
	"math"
	"slices"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/wg"
)

// The file of a plain device lists the POPs of the day of its export. It accepts the packets of later POPs only from
// one of these, its gateway. No row can say which file a device has, because an exported file may never be installed.
// So each POP concludes that from the times of the claims, from handshakes and from echo requests.

// lastThree is the value of echo.lost if the last three requests were lost.
const lastThree = 0b111

// gateways are the POPs that can be the gateway in a file without --via. They differ only if the oldest one is ephemeral.
type gateways struct {
	preferred wg.POP // a new file gets it
	oldest    wg.POP // a file has it if it was exported before preferred joined
}

// findGateways prefers POPs with an endpoint that the mesh still expects. It ignores whether they answer now, because
// a file does not change.
func findGateways(pops []wg.POP, list *poplist.List) gateways {
	if len(pops) == 0 {
		return gateways{}
	}
	pops = prefer(pops, func(p wg.POP) bool { return p.Endpoint.IsValid() })
	pops = prefer(pops, func(p wg.POP) bool {
		member, _ := list.Get(p.Name)
		return list.Knows(p.Name) && !member.Left
	})
	withDisk := prefer(pops, func(p wg.POP) bool {
		member, _ := list.Get(p.Name)
		return !member.Ephemeral
	})
	byClaim := func(a, b wg.POP) int { return cmp.Or(cmp.Compare(a.Claimed, b.Claimed), cmp.Compare(a.Name, b.Name)) }
	return gateways{preferred: slices.MinFunc(withDisk, byClaim), oldest: slices.MinFunc(pops, byClaim)}
}

// prefer returns the POPs that meet a condition, or all if none does.
func prefer(pops []wg.POP, meets func(wg.POP) bool) []wg.POP {
	if !slices.ContainsFunc(pops, meets) {
		return pops
	}
	return slices.DeleteFunc(slices.Clone(pops), func(p wg.POP) bool { return !meets(p) })
}

// candidates returns the one or two POPs that can be the gateway in the file of a device.
func (g gateways) candidates(d *wg.Device) []string {
	if g.preferred.Name == g.oldest.Name || isInEveryFile(g.preferred, d) {
		return []string{g.preferred.Name}
	}
	return []string{g.oldest.Name, g.preferred.Name}
}

// isInEveryFile reports whether a POP was in the overlay when a device was added.
func isInEveryFile(p wg.POP, d *wg.Device) bool {
	hasTime := d.Claimed != math.MaxInt64
	return hasTime && p.Claimed <= d.Claimed
}

// setGatewaysLocked sets Gateway and Unlisted of the devices without --via in a new roster.
func (o *Overlay) setGatewaysLocked(roster wg.Roster, list *poplist.List) error {
	self, found := findPOP(roster.POPs, o.node)
	if !found || len(roster.Devices) == 0 {
		return nil
	}
	peers, err := o.device.Peers()
	if err != nil {
		return err
	}
	hadHandshake := make(map[wg.Key]bool, len(peers))
	for _, s := range peers {
		hadHandshake[s.Key] = !s.Handshake.IsZero()
	}
	lastGateway := make(map[string]string, len(o.roster.Devices))
	for _, d := range o.roster.Devices {
		lastGateway[d.Name] = d.Gateway
	}
	g := findGateways(roster.POPs, list)
	for i := range roster.Devices {
		if d := &roster.Devices[i]; len(d.Via) == 0 {
			d.Unlisted = !isInEveryFile(self, d) && !hadHandshake[d.Key]
			d.Gateway = o.chooseGatewayLocked(d, g.candidates(d), lastGateway[d.Name])
		}
	}
	return nil
}

// chooseGatewayLocked returns one of the candidates. Of two, it keeps the last one while the device answers through it.
func (o *Overlay) chooseGatewayLocked(d *wg.Device, candidates []string, last string) string {
	if len(candidates) == 1 {
		return candidates[0]
	}
	if i := slices.Index(candidates, o.node); i >= 0 {
		if d.Unlisted {
			return candidates[1-i]
		}
		return o.node // other POPs may send through this one
	}
	i := max(0, slices.Index(candidates, last))
	if e := o.echoes[gatewayEcho(d)]; e != nil && e.lost&lastThree == lastThree {
		delete(o.echoes, gatewayEcho(d))
		return candidates[1-i]
	}
	return candidates[i]
}

// gatewayEcho returns the key in Overlay.echoes for requests to a device through its gateway.
func gatewayEcho(d *wg.Device) string { return d.Name + "/" } // no name has a slash

func findPOP(pops []wg.POP, name string) (wg.POP, bool) {
	i := slices.IndexFunc(pops, func(p wg.POP) bool { return p.Name == name })
	if i < 0 {
		return wg.POP{}, false
	}
	return pops[i], true
}
