package device

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestForeignRoutes checks that SetRoutes does not replace the route to a network that this machine
// is connected to itself. It routes the other networks through the device, until the next SetRoutes
// removes them.
func TestForeignRoutes(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	d := newPOP(t, 231, onTUN(31))
	name, lan, other := testInterface(31), testInterface(32), testInterface(33)
	runIP(t, "link", "add", lan, "type", "veth", "peer", "name", other)
	t.Cleanup(func() { runIP(t, "link", "del", lan) })
	runIP(t, "addr", "add", "192.168.7.1/24", "dev", lan)
	runIP(t, "link", "set", lan, "up")
	runIP(t, "link", "set", other, "up")
	runIP(t, "route", "add", "192.168.9.0/24", "dev", other)

	networks := []netip.Prefix{netip.MustParsePrefix("192.168.7.0/24"), netip.MustParsePrefix("192.168.8.0/24"), netip.MustParsePrefix("192.168.9.0/24")}
	for range 2 {
		err := d.SetRoutes(networks)
		if err == nil || !strings.Contains(err.Error(), "cannot add route 192.168.7.0/24: interface "+lan) || !strings.Contains(err.Error(), "cannot add route 192.168.9.0/24") || strings.Contains(err.Error(), "192.168.8") {
			t.Errorf("networks that are here, too: %v", err)
		}
		routes := runIP(t, "route")
		for _, want := range []string{"192.168.7.0/24 dev " + lan, "192.168.8.0/24 dev " + name, "192.168.9.0/24 dev " + other} {
			if !strings.Contains(routes, want) {
				t.Errorf("no %q in\n%s", want, routes)
			}
		}
	}
	if err := d.SetRoutes(nil); err != nil {
		t.Error(err)
	}
	if routes := runIP(t, "route"); strings.Contains(routes, "192.168.8.0/24") || !strings.Contains(routes, "192.168.7.0/24") || !strings.Contains(routes, "192.168.9.0/24") {
		t.Errorf("routes\n%s", routes)
	}
}

// TestRestore checks that Restore repairs an interface that was set down or has lost its addresses,
// and reports it. If this machine has got its own route to a network behind a peer, Restore changes
// nothing and returns an error.
func TestRestore(t *testing.T) {
	needs.Declare(t, realInterfaces()...)
	d := newPOP(t, 241, onTUN(41))
	name, lan := testInterface(41), testInterface(42)
	routes := []netip.Prefix{netip.MustParsePrefix("192.168.7.0/24"), netip.MustParsePrefix("192.168.8.0/24")}
	if err := d.SetRoutes(routes); err != nil {
		t.Fatal(err)
	}
	restore := func(when string, want bool, wantError string) {
		t.Helper()
		restored, err := d.Restore(d.cfg.Addresses, routes)
		if restored != want || (err == nil) != (wantError == "") || err != nil && !strings.Contains(err.Error(), wantError) {
			t.Errorf("%s: %v, %v; want %v, %q", when, restored, err, want, wantError)
		}
	}
	restore("as it was set", false, "")
	runIP(t, "link", "set", name, "down")
	restore("set down", true, "")
	restore("after that", false, "")
	runIP(t, "addr", "flush", "dev", name)
	restore("without addresses", true, "")
	restore("after that", false, "")

	runIP(t, "link", "add", lan, "type", "veth", "peer", "name", testInterface(43))
	t.Cleanup(func() { runIP(t, "link", "del", lan) })
	runIP(t, "route", "del", "192.168.7.0/24", "dev", name)
	runIP(t, "addr", "add", "192.168.7.1/24", "dev", lan)
	clear(d.network.(*systemLink).listedRoutes) // as ten seconds later
	restore("a LAN has the network now", false, "cannot add route 192.168.7.0/24")
}
