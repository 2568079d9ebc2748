package affinity_test

import (
	"slices"
	"testing"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestCookieIsTheSameInAllVersions(t *testing.T) {
	const want = "edgeproxy-931477fb=6b2038843f886ca3; Path=/; HttpOnly; Secure; SameSite=None"
	if got := affinity.SetCookie(affinity.CookieName("shop"), affinity.CookieToken("shop", "shop-eu"), true); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestSplitLeavesOtherCookiesAsTheyAre(t *testing.T) {
	const name = "edgeproxy-0123abcd"
	lookAlikes := []string{"", "edgeproxy-settings=1; my-" + name + "=2; note=" + name + "=3"}
	for _, c := range []struct {
		lines, rest []string
		token       string
	}{
		{[]string{name + "=x"}, nil, "x"},
		{[]string{name + "=x; a=1;b;  c=2"}, []string{"a=1;b;  c=2"}, "x"},
		{[]string{"a=1", "b=2; edgeproxy-ffffffff=y;" + name + "=x; c=3"}, []string{"a=1", "b=2; c=3"}, "x"},
		{lookAlikes, lookAlikes, ""},
	} {
		if own, rest := affinity.SplitCookies(slices.Clone(c.lines)); own.Token(name) != c.token || !slices.Equal(rest, c.rest) {
			t.Errorf("%q became %q and %q", c.lines, own, rest)
		}
	}
}

func TestCookieOfASessionIsReadWithoutAllocation(t *testing.T) {
	name, lines := affinity.CookieName("shop"), make([]string, 1)
	line := "SID=1; " + name + "=" + affinity.CookieToken("shop", "shop-eu")
	allocations := testing.AllocsPerRun(10, func() {
		lines[0] = line
		own, _ := affinity.SplitCookies(lines)
		if token := own.Token(name); !affinity.LeadsTo(token, "shop", "shop-eu") || affinity.LeadsTo(token, "shop", "shop-us") {
			t.Errorf("the token %q does not lead to its backend alone", token)
		}
	})
	if allocations > 0 {
		t.Errorf("%v allocations", allocations)
	}
}
