package overlay

import (
	"math"
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/wg"
)

// popsOfKinds returns the POPs a, b, c and so on, with claims at the times 10, 20, 30.
func popsOfKinds(kinds string) (pops []wg.POP, list *poplist.List) {
	list = &poplist.List{}
	for i, kind := range strings.Fields(kinds) {
		p := wg.POP{Name: string(rune('a' + i)), Key: wg.Key{byte(i + 1)}, Claimed: int64(10 + 10*i), Alive: kind != "silent"}
		if kind != "nat" {
			p.Endpoint = netip.MustParseAddrPort("192.0.2.1:51820")
		}
		if kind != "lost" {
			list.Peers = append(list.Peers, poplist.POP{Name: p.Name, Ephemeral: kind == "ephemeral"})
		}
		pops = append(pops, p)
	}
	return pops, list
}

func TestOnlyTheGatewayForwards(t *testing.T) {
	for _, c := range []struct {
		kinds            string
		added            int64
		gateway, newFile string
	}{
		{"disk disk disk", 25, "a", "a"},
		{"silent disk disk", 25, "a", "a"},
		{"ephemeral disk disk", 25, "b", "b"},
		{"ephemeral disk disk", 15, "a", "b"},
		{"ephemeral ephemeral ephemeral", 25, "a", "a"},
		{"nat ephemeral ephemeral", 25, "b", "b"},
		{"lost ephemeral ephemeral", 25, "b", "b"},
		{"disk disk", math.MaxInt64, "a", "a"},
	} {
		pops, list := popsOfKinds(c.kinds)
		g := findGateways(pops, list)
		if g.preferred.Name != c.newFile {
			t.Errorf("%+v: a new file has the gateway %s", c, g.preferred.Name)
		}
		for _, p := range pops {
			d := wg.Device{Name: "db", Key: wg.Key{99}, Claimed: c.added}
			d.Unlisted = !isInEveryFile(p, &d)
			d.Gateway = (&Overlay{node: p.Name}).chooseGatewayLocked(&d, g.candidates(&d), "")
			plan := wg.Layout{}.Plan(p.Name, wg.Roster{POPs: pops, Devices: []wg.Device{d}})
			if d.Gateway != c.gateway || plan.Forwards != (p.Name == c.gateway) {
				t.Errorf("%+v: POP %s uses the gateway %s; it forwards: %v", c, p.Name, d.Gateway, plan.Forwards)
			}
		}
	}
}

func TestGatewayIsNotBlamedWhileTheDeviceAnswers(t *testing.T) {
	pops, _ := popsOfKinds("disk disk")
	d := &wg.Device{Name: "db", Gateway: "a", Unlisted: true}
	for lost, wantProblem := range map[uint32]bool{0b110: false, 0b011: true} {
		o := &Overlay{node: "b", roster: wg.Roster{POPs: pops}, echoes: map[string]*echo{gatewayEcho(d): {lost: lost}}}
		if text, _ := o.unlistedProblemLocked(d); (text != "") != wantProblem {
			t.Errorf("lost echoes %03b: %q", lost, text)
		}
	}
}

func TestRemedyForADeviceWithVia(t *testing.T) {
	pops, _ := popsOfKinds("disk silent disk")
	o := &Overlay{node: "c", roster: wg.Roster{POPs: pops}}
	for via, want := range map[string]string{"a b": "", "b a": "edgeproxy wg export db", "gone a": "edgeproxy wg export db", "gone": "edgeproxy wg peer remove db"} {
		if text, command := o.viaProblemLocked(&wg.Device{Name: "db", Via: strings.Fields(via)}); command != want {
			t.Errorf("via %s: %q with the command %q, want %q", via, text, command, want)
		}
	}
}
