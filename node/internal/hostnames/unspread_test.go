package hostnames

import (
	"net/netip"
	"strings"
	"testing"
)

func TestOnlyPrivateAddressesOfOneFamilyLookLikeReplicas(t *testing.T) {
	for list, want := range map[string]bool{
		"10.0.0.1 10.0.0.2": true, "fd00::1 fd00::2": true, "100.64.0.1 100.64.0.2": true, "10.0.0.1 fd00::1": false, "192.0.2.1 192.0.2.2": false,
	} {
		a, b, _ := strings.Cut(list, " ")
		if got := hasSeveralPrivate([]netip.Addr{netip.MustParseAddr(a), netip.MustParseAddr(b)}); got != want {
			t.Errorf("%s: %v", list, got)
		}
	}
}
