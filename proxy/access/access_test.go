package access_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

var now = time.Unix(1_800_000_000, 0)

// rule makes a rule of "deny 203.0.113.0/24" or "allow BR web".
func rule(t testing.TB, text string) mesh.ClientRule {
	t.Helper()
	var action, clients, app string
	_, _ = fmt.Sscan(text, &action, &clients, &app)
	c, err := mesh.ParseClients(clients)
	if err != nil {
		t.Fatal(err)
	}
	return mesh.ClientRule{ID: text, Clients: c, App: app, Allow: action == "allow"}
}

func countryOf(a netip.Addr) string {
	if netip.MustParsePrefix("198.51.100.0/24").Contains(a) {
		return "BR"
	}
	return ""
}

func TestFindAtDefault(t *testing.T) {
	for _, c := range []struct {
		rules, apps []string
		want        string // the rule that decides about 192.0.2.1
	}{
		{[]string{"deny all shop"}, nil, ""},
		{[]string{"deny all"}, nil, "deny all"},
		{[]string{"deny all shop"}, []string{"blog"}, ""},
		{[]string{"deny all shop"}, []string{"", "shop"}, "deny all shop"},
		{[]string{"deny all shop", "allow 192.0.2.1 shop"}, []string{"blog", "shop"}, "allow 192.0.2.1 shop"},
		{[]string{"deny all shop", "allow 192.0.2.1 blog"}, []string{"blog", "shop"}, "deny all shop"},
		{[]string{"deny all", "allow 192.0.2.1 shop"}, []string{"shop"}, "allow 192.0.2.1 shop"},
		{[]string{"deny all", "allow 192.0.2.1 shop"}, []string{"blog", "shop"}, "deny all"},
	} {
		var rules []mesh.ClientRule
		for _, text := range c.rules {
			rules = append(rules, rule(t, text))
		}
		got := ""
		if r := access.New(rules, now).WithDefaultApps(c.apps).FindAtDefault(netip.MustParseAddr("192.0.2.1"), countryOf); r != nil {
			got = r.ID
		}
		if got != c.want {
			t.Errorf("%q for the apps %q: got %q, want %q", c.rules, c.apps, got, c.want)
		}
	}
}

func TestFind(t *testing.T) {
	for _, c := range []struct {
		rules  []string
		client string // and the app, if there is one
		want   string // the rule that decides
	}{
		{nil, "192.0.2.1", ""},
		{[]string{"deny 203.0.113.0/24"}, "203.0.113.7", "deny 203.0.113.0/24"},
		{[]string{"deny 203.0.113.0/24"}, "203.0.114.7", ""},
		{[]string{"deny 203.0.113.0/24"}, "::ffff:203.0.113.7", "deny 203.0.113.0/24"},
		{[]string{"deny 203.0.113.0/24", "allow 203.0.113.7"}, "203.0.113.7", "allow 203.0.113.7"},
		{[]string{"deny 203.0.113.0/24", "allow 203.0.113.7"}, "203.0.113.8", "deny 203.0.113.0/24"},
		{[]string{"allow 203.0.0.0/16", "deny 203.0.113.0/24"}, "203.0.113.8", "deny 203.0.113.0/24"},
		{[]string{"deny 2001:db8::/32", "allow 2001:db8:1::/48"}, "2001:db8:1::1", "allow 2001:db8:1::/48"},
		{[]string{"deny BR"}, "198.51.100.9", "deny BR"},
		{[]string{"deny BR"}, "192.0.2.1", ""},
		{[]string{"deny br", "allow 198.51.100.0/24"}, "198.51.100.9", "allow 198.51.100.0/24"},
		{[]string{"deny all", "allow BR"}, "198.51.100.9", "allow BR"},
		{[]string{"deny all", "allow BR"}, "192.0.2.1", "deny all"},
		{[]string{"deny all", "allow BR"}, "2001:db8::1", "deny all"},
		{[]string{"deny 0.0.0.0/0"}, "2001:db8::1", ""},
		{[]string{"deny 0.0.0.0/0", "allow BR"}, "198.51.100.9", "allow BR"},
		{[]string{"deny all", "allow 0.0.0.0/0"}, "192.0.2.1", "allow 0.0.0.0/0"},
		// An app's rule counts before one for all, but not before a longer network.
		{[]string{"deny 192.0.2.0/24", "allow 192.0.2.0/24 web"}, "192.0.2.1 web", "allow 192.0.2.0/24 web"},
		{[]string{"deny 192.0.2.0/24", "allow 192.0.2.0/24 web"}, "192.0.2.1 db", "deny 192.0.2.0/24"},
		{[]string{"deny 192.0.2.1", "allow 192.0.2.0/24 web"}, "192.0.2.1 web", "deny 192.0.2.1"},
		{[]string{"deny all web", "allow all"}, "192.0.2.1 web", "deny all web"},
		{[]string{"deny BR web", "allow BR"}, "198.51.100.9 web", "deny BR web"},
		{[]string{"deny all web"}, "192.0.2.1", ""},
	} {
		var rules []mesh.ClientRule
		for _, text := range c.rules {
			rules = append(rules, rule(t, text))
		}
		var client, app string
		_, _ = fmt.Sscan(c.client, &client, &app)
		got := ""
		if r := access.New(rules, now).Find(netip.MustParseAddr(client), app, countryOf); r != nil {
			got = r.ID
		}
		if got != c.want {
			t.Errorf("%q, %s: %q decides, want %q", c.rules, c.client, got, c.want)
		}
	}
}

func TestDeniesByDefault(t *testing.T) {
	for texts, want := range map[[2]string]bool{
		{"deny all", "allow 192.0.2.1"}:      true,
		{"deny 0.0.0.0/0 web", "allow BR"}:   true,
		{"deny ::/0", "allow BR"}:            false,
		{"deny all db", "deny 192.0.2.0/24"}: false,
		{"deny all", "allow all web"}:        false,
		{"deny all", "allow 0.0.0.0/0"}:      false,
	} {
		rules := access.New([]mesh.ClientRule{rule(t, texts[0]), rule(t, texts[1])}, now)
		if got := rules.DeniesByDefault(netip.MustParseAddr("192.0.2.1"), "web"); got != want {
			t.Errorf("%q: got %t", texts, got)
		}
		open := access.New([]mesh.ClientRule{rule(t, "allow all")}, now)
		for _, both := range []*access.Rules{open.WithDenialsOf(rules), rules.WithDenialsOf(open)} {
			if got := both.DeniesByDefault(netip.MustParseAddr("192.0.2.1"), "web"); got != want {
				t.Errorf("%q beside rules that allow all: got %t", texts, got)
			}
		}
	}
}

func TestRulesEnd(t *testing.T) {
	hour := rule(t, "deny 192.0.2.0/24")
	hour.Until = now.Add(time.Hour)
	day := rule(t, "deny 198.51.100.0/24")
	day.Until = now.Add(24 * time.Hour)
	all := []mesh.ClientRule{day, hour}
	if next := access.New(all, now).Next(); !next.Equal(hour.Until) {
		t.Errorf("the next one ends at %v", next)
	}
	later := access.New(all, hour.Until)
	if later.Find(netip.MustParseAddr("192.0.2.1"), "", countryOf) != nil || later.Find(netip.MustParseAddr("198.51.100.1"), "", countryOf) == nil {
		t.Error("after an hour the other rule must be left")
	}
	if access.New(all, day.Until) != nil {
		t.Error("rules that have ended count")
	}
	// Of two rows for the same clients the one that denies counts, in any order.
	for range 2 {
		all = []mesh.ClientRule{all[1], all[0]}
		all[0].Clients, all[1].Clients = hour.Clients, hour.Clients
		all[0].Allow = !all[0].Allow
		if r := access.New(all, now).Find(netip.MustParseAddr("192.0.2.1"), "", countryOf); r.Allow {
			t.Error("an allow hides a deny for the same clients")
		}
		all[0].Allow = !all[0].Allow
	}
}

// BenchmarkFind is what a connection pays with 10,000 rules.
func BenchmarkFind(b *testing.B) {
	var rules []mesh.ClientRule
	for i := range 10_000 {
		rules = append(rules, rule(b, fmt.Sprintf("deny %d.%d.%d.0/%d", 1+i%200, i/200, i%7, 16+i%9)))
	}
	all, client := access.New(rules, now), netip.MustParseAddr("223.255.1.1")
	for b.Loop() {
		all.Find(client, "web", countryOf)
	}
}
