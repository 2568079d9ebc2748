package loopguard

import (
	"net/netip"
	"testing"
)

func TestResolvedRefusal(t *testing.T) {
	g := New("sa", []netip.Prefix{netip.MustParsePrefix("169.254.7.0/24"), netip.MustParsePrefix("::/0")})
	for addr, refused := range map[string]bool{
		"192.0.2.1": false, "127.0.0.1": false, "169.254.7.1": false,
		"169.254.8.1": true, "0.0.0.0": true, "224.0.0.1": true, "::": true, "ff02::1": true,
	} {
		if why := g.ResolvedRefusal(netip.MustParseAddr(addr)); (why != "") != refused {
			t.Errorf("%s: %q", addr, why)
		}
	}
}
