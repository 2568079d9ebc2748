package registry

import (
	"net/netip"
	"testing"
)

func TestIsBeside(t *testing.T) {
	networks := []netip.Prefix{netip.MustParsePrefix("10.0.0.1/24"), netip.MustParsePrefix("172.17.0.1/16")}
	for _, tc := range []struct {
		name, agent string
		want        bool
	}{
		{"loopback", "127.0.0.1", true},
		{"an address of the machine", "10.0.0.1", true},
		{"a container in the backend's network", "172.17.0.3", true},
		{"the next machine, which has its own containers", "10.0.0.2", false},
		{"another network", "192.0.2.1", false},
	} {
		if got := isBeside(networks, netip.MustParseAddr(tc.agent), netip.MustParseAddr("172.17.0.2")); got != tc.want {
			t.Errorf("agent at %s: got %v", tc.name, got)
		}
	}
}
