package device

import (
	"os"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestTUNHubForwardsOnlyWithinTheOverlay(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	testConfinement(t, onTUN(30))
}

func TestKernelHubForwardsOnlyWithinTheOverlay(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	needsKernel(t)
	testConfinement(t, onKernel(30))
}

// testConfinement asks the kernel where it would send a peer's packet for the hub's LAN.
func testConfinement(t *testing.T, mode func(*Config)) {
	lan := testInterface(31)
	runIP(t, "link", "add", lan, "up", "type", "veth", "peer", "name", testInterface(32))
	defer runIP(t, "link", "del", lan)
	runIP(t, "link", "set", testInterface(32), "up")
	runIP(t, "addr", "add", "192.0.2.1/24", "dev", lan)
	runIP(t, "addr", "add", "2001:db8::1/64", "dev", lan, "nodad")
	for _, c := range []struct {
		family         ipFamily
		flag, from, to string
	}{{familyV4, "-4", "10.50.0.9", "192.0.2.9"}, {familyV6, "-6", "fd50::9", "2001:db8::9"}} {
		t.Run(c.flag, func(t *testing.T) {
			if _, err := os.Stat(c.family.forwardingPath(lan)); err != nil {
				t.Skip("this kernel forwards IPv6 for all interfaces or for none")
			}
			everywhere := c.family.dir + "all/forwarding"
			defer writeSysctl(everywhere, c.family.forwardsEverywhere()) // a new namespace inherits it from the machine
			if err := writeSysctl(everywhere, false); err != nil {
				t.Fatal(err)
			}
			hub := newPOP(t, 207, mode, withForwarding)
			name, link := hub.cfg.Interface, hub.network.(*systemLink)
			rules := func() int { return strings.Count(runIP(t, c.flag, "rule"), "iif "+name) }
			expect := func(state, through string) {
				t.Helper()
				if got := runIP(t, c.flag, "route", "get", c.to, "from", c.from, "iif", name); !strings.Contains(got, "dev "+through) {
					t.Errorf("%s: got %s, want the interface %s", state, got, through)
				}
			}
			aSecondLater := func() {
				t.Helper()
				clear(link.scans[:])
				if _, err := hub.Restore(hub.cfg.Addresses, nil); err != nil {
					t.Fatal(err)
				}
			}
			set := func(path string, on bool) {
				t.Helper()
				if err := writeSysctl(path, on); err != nil {
					t.Fatal(err)
				}
				aSecondLater()
			}
			expect("at the start", name)
			set(c.family.forwardingPath(lan), true)
			expect("the LAN's interface forwards", lan)
			set(c.family.forwardingPath(lan), false)
			expect("it has stopped that", name)
			set(everywhere, true)
			expect("the machine forwards", lan)
			set(everywhere, false) // which turns it off for the hub too
			set(c.family.forwardingPath(name), true)
			runIP(t, c.flag, "rule", "del", "iif", name)
			runIP(t, "link", "set", name, "down")
			aSecondLater()
			expect("another program has removed the rule and the route", name)
			if err := hub.Close(); err != nil || rules() != 0 {
				t.Errorf("%d rules after Close: %v", rules(), err)
			}
			if err := link.addRule(c.family); err == nil || rules() != 1 { // as after a crash: the route has no interface
				t.Fatalf("%d rules without an interface: %v", rules(), err)
			}
			newPOP(t, 207, mode)
			if rules() != 0 {
				t.Error("the next process leaves the rule of a crash")
			}
		})
	}
}
