package httproute_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"pgregory.net/rapid"
)

func numbered(format string, count, step int) (lines string) {
	for i := range count {
		lines += fmt.Sprintf(format+"\n", i*step)
	}
	return lines
}

func TestPublishedListsOfNetworks(t *testing.T) {
	for _, c := range []struct{ name, text, want string }{
		{"white space", "10.0.0.0/25\r\n\r\n10.0.0.128/25\tDE\u00a0::1, FR\n", "[10.0.0.0/25 10.0.0.128/25 ::1/128 DE FR]"},
		{"a byte order mark", "\ufeff10.0.0.0/25\n", "[10.0.0.0/25]"},
		{"repeated values", strings.Repeat("10.0.0.0/25\n10.0.0.128/25\n", 200), "[10.0.0.0/25 10.0.0.128/25]"},
		{"at the limit", numbered("10.0.%d.0/24", 256, 1), "10.0.99.0/24"},
		{"above the limit", numbered("10.0.%d.0/24", 256, 1) + "DE 10.0.7.7", "[10.0.0.0/16 DE]"},
		{"both families", numbered("2001:db8:0:%x::/64", 257, 1) + "0.0.0.0/1 128.0.0.0/1", "[0.0.0.0/0 2001:db8:0:100::/64 2001:db8::/56]"},
		{"gaps", numbered("2001:db8:0:%x::/64", 300, 2), "at most 256 values are allowed, but 300 remain"},
		{"an error page", numbered("10.0.%d.0/24", 256, 1) + "<html>", `"<html>" is invalid`},
		{"blank lines", "\n\r\n", "the list is empty"},
	} {
		for _, setting := range []string{"allow", "except"} {
			r, err := httproute.New("/", map[string]any{"rate_limit": "1/1s", setting: c.text})
			if got := fmt.Sprint(r.Settings[setting], err); !strings.Contains(got, c.want) {
				t.Errorf("%s in %s: got %.200s, want %s", c.name, setting, got, c.want)
			}
		}
	}
}

func TestMergedNetworksHaveTheSameClients(t *testing.T) {
	address := func(n int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(n)}) }
	network := rapid.Custom(func(t *rapid.T) string {
		return netip.PrefixFrom(address(rapid.IntRange(0, 255).Draw(t, "address")), rapid.IntRange(26, 32).Draw(t, "bits")).String()
	})
	filler := strings.Fields(numbered("2001:db8:0:%x::/64", 257, 1))
	rapid.Check(t, func(t *rapid.T) {
		networks := rapid.SliceOf(network).Draw(t, "networks")
		r, err := httproute.New("/", map[string]any{"allow": slices.Concat(networks, filler)})
		if err != nil {
			t.Fatal(err)
		}
		given, merged := httproute.MustParseClientSets(networks), httproute.MustParseClientSets(r.Settings["allow"])
		for n := range 256 {
			if given.Contains(address(n), "") != merged.Contains(address(n), "") {
				t.Fatalf("%s differs in %v", address(n), merged)
			}
		}
	})
}
