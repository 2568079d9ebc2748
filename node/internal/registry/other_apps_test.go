package registry

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// TestTokenKeepsToItsApp asks the POP here of the region eu, which is 10.0.0.1 in a LAN, and has two networks of containers.
func TestTokenKeepsToItsApp(t *testing.T) {
	containers := []netip.Prefix{netip.MustParsePrefix("172.17.0.1/16"), netip.MustParsePrefix("172.18.0.1/16")}
	own := append([]netip.Prefix{netip.MustParsePrefix("10.0.0.1/24")}, containers...)
	for _, c := range []struct {
		name, from  string
		addr        string // of both backends
		at, otherAt string
		isRefused   bool
	}{
		{"the server itself", "10.0.0.5", "10.0.0.5:80", "", "", false},
		{"the server itself, by IPv6", "fd00::5", "[fd00::5]:80", "", "far", false},
		{"its neighbour", "10.0.0.6", "10.0.0.5:80", "", "", true},
		{"the POP's machine, for its neighbour", "127.0.0.1", "10.0.0.5:80", "here", "here", true},
		{"a neighbour, for the POP's machine", "10.0.0.6", "10.0.0.1:80", "", "", true},
		{"the POP's machine, for itself", "127.0.0.1", "10.0.0.1:80", "", "", false},
		{"the POP's machine, for loopback", "10.0.0.1", "127.0.0.1:80", "here", "here", false},
		{"the POP's machine, for a container", "::1", "172.17.0.2:80", "here", "region:eu", false},
		{"a container in the same network", "172.17.0.3", "172.17.0.2:80", "here", "here", false},
		{"a container in another network", "172.18.0.3", "172.17.0.2:80", "", "here", true},
		{"the same container address at two POPs", "10.0.0.6", "172.17.0.2:80", "here", "far", false},
		{"the same address in two regions", "10.0.0.6", "10.0.0.5:80", "region:eu", "region:us", false},
		{"no POP, so the far one connects to its container", "127.0.0.1", "172.17.0.2:80", "", "far", true},
		{"the same from a container with that address", "172.17.0.2", "172.17.0.2:80", "", "far", true},
		{"a public address at two POPs", "10.0.0.6", "192.0.2.5:80", "here", "far", true},
		{"no POP, so the far one connects to its loopback", "127.0.0.1", "127.0.0.1:80", "", "far", true},
		{"a region, which may have the other's POP", "10.0.0.6", "10.0.0.5:80", "region:eu", "here", true},
		{"a POP, although all reach the other", "10.0.0.6", "10.0.0.5:80", "here", "", true},
	} {
		addr := netip.MustParseAddrPort(c.addr)
		r := registryWith(mesh.Backend{ID: "staff-1", App: "staff", Addr: addr, At: c.otherAt})
		agent := agentHost{netip.MustParseAddr(c.from), func() []netip.Prefix { return own }, func() []netip.Prefix { return containers }}
		err := r.checkOtherApps(&mesh.Backend{ID: "web-1", App: "web", Addr: addr, At: c.at}, agent)
		if errors.Is(err, ErrOtherApp) != c.isRefused || err != nil && strings.Contains(err.Error(), "staff") {
			t.Errorf("%s: got %v", c.name, err)
		}
	}
}

func TestHeartbeatIsJudgedByTheBackendsOfNow(t *testing.T) {
	addr := netip.MustParseAddrPort("192.0.2.5:80")
	for name, c := range map[string]struct {
		other     mesh.Backend
		isRefused bool
	}{
		"a resolved name": {mesh.Backend{App: "staff", Host: "staff.example", Addr: addr}, true},
		"TLS":             {mesh.Backend{App: "staff", Addr: addr, Transport: mesh.TransportSpec{TLS: true}.Transport()}, true},
		"no app":          {mesh.Backend{Addr: addr}, true},
		"the same app":    {mesh.Backend{App: "web", Addr: addr}, false},
		"another port":    {mesh.Backend{App: "staff", Addr: netip.AddrPortFrom(addr.Addr(), 81)}, false},
		"an expired row":  {mesh.Backend{App: "staff", Addr: addr, Expired: true}, false},
		"a deleted row":   {mesh.Backend{App: "staff", Addr: addr, Deleted: true}, false},
	} {
		c.other.ID = "other"
		r := registryWith(c.other, mesh.Backend{ID: "web-1", App: "web", Addr: addr, Registration: &mesh.Registration{}})
		if err := r.CheckHeartbeat("web-1", "192.0.2.6:4711"); errors.Is(err, ErrOtherApp) != c.isRefused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestContainerBridges(t *testing.T) {
	for name, want := range map[string]bool{"docker0": true, "br-3f2a9c0d1e4b": true, "podman1": true, "br0": false, "br-lan": false, "eth0": false} {
		if containerBridge.MatchString(name) != want {
			t.Errorf("%s: want %v", name, want)
		}
	}
}

func registryWith(backends ...mesh.Backend) *Registry {
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(&mesh.Snapshot{Self: mesh.POP{Node: "here", Region: "eu"}, Backends: mesh.NewBackends(backends...)}, time.Now())
	return &Registry{cfg: Config{Self: "here"}, router: router}
}
