package warnings

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/wg"
	"github.com/edgeproxy/edgeproxy/wg/overlay"
)

func TestGatewayIsNamedOnlyForAFailingAppOnItsDevice(t *testing.T) {
	device := wg.Device{Four: netip.MustParseAddr("10.50.2.1"), Routes: []netip.Prefix{netip.MustParsePrefix("192.168.7.0/24")}}
	for addr, isOnDevice := range map[string]bool{"10.50.2.1": true, "192.168.7.9": true, "10.50.2.2": false} {
		for state, cause := range map[string]func(*fakePOP){
			"up":        func(*fakePOP) {},
			"unreached": func(p *fakePOP) { p.unreached = []mesh.Fault{{App: "db", Error: "timeout"}} },
			"down":      func(p *fakePOP) { p.apps = map[string]monitor.App{"db": {Down: []string{"db-1"}}} },
		} {
			p, _ := twoPOPs()
			p.addBackend("db-1", "db", "wg_ip", addr)
			p.facts.GatewayProblems = []overlay.GatewayProblem{{Device: device, Text: "the gateway is gone", Command: "export"}}
			cause(p)
			all := p.list()
			named := slices.ContainsFunc(all, func(w api.Warning) bool {
				return strings.Contains(w.Text, "the gateway is gone") && w.Command == "export"
			})
			if want := isOnDevice && state != "up"; named != want {
				t.Errorf("%s is %s: want the gateway named: %v, got %v", addr, state, want, all)
			}
		}
	}
}
