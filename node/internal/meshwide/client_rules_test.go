package meshwide

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// TestStop: no timer is left if a rule ends at the moment of Stop.
func TestStop(t *testing.T) {
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(&mesh.Snapshot{ClientRules: []mesh.ClientRule{{ID: "a", Until: time.Now().Add(time.Hour)}}}, time.Now())
	r := NewClientRules(ClientRulesConfig{Now: time.Now}, router, &proxy.Server{})
	if r.timer == nil {
		t.Fatal("no timer waits for the end of the rule")
	}
	r.Stop()
	r.apply() // as the timer does
	if r.timer != nil {
		t.Error("a timer is left after Stop")
	}
}

// TestTightenThenLoosen: in between, only the clients that both sets of rules admit get in.
func TestTightenThenLoosen(t *testing.T) {
	rule := func(clients string, allow bool) mesh.ClientRule {
		return mesh.ClientRule{ID: clients, Clients: mesh.Clients{Network: netip.MustParsePrefix(clients)}, Allow: allow}
	}
	r := NewClientRules(ClientRulesConfig{Now: time.Now}, route.NewRouter(affinity.NewAddresses(0, 0)), &proxy.Server{})
	expect := func(admitted ...string) {
		t.Helper()
		for _, client := range []string{"10.0.0.1", "10.1.0.1", "10.2.0.1", "192.0.2.1"} {
			if found := r.Find(netip.MustParseAddr(client), ""); (found == nil || found.Allow) != slices.Contains(admitted, client) {
				t.Errorf("%s gets the rule %v", client, found)
			}
		}
	}
	r.Tighten(&mesh.Snapshot{ClientRules: []mesh.ClientRule{rule("10.0.0.0/8", false), rule("10.0.0.0/15", true)}})
	expect("10.0.0.1", "10.1.0.1", "192.0.2.1")
	r.Loosen()
	if !r.Tighten(&mesh.Snapshot{ClientRules: []mesh.ClientRule{rule("0.0.0.0/0", false), rule("10.0.0.0/16", true), rule("10.2.0.0/16", true)}}) {
		t.Error("Tighten holds nothing back")
	}
	expect("10.0.0.1") // although another rule admits it now
	r.Loosen()
	expect("10.0.0.1", "10.2.0.1")
	r.Tighten(&mesh.Snapshot{})
	expect("10.0.0.1", "10.2.0.1")
	r.Loosen()
	expect("10.0.0.1", "10.1.0.1", "10.2.0.1", "192.0.2.1")
}

// TestRulesFollowTheAppsAtTheDefaultListener: an app's rule applies before the router has its backend, and until it has lost it.
func TestRulesFollowTheAppsAtTheDefaultListener(t *testing.T) {
	rules := []mesh.ClientRule{{ID: "all shop", App: "shop"}}
	r := NewClientRules(ClientRulesConfig{Now: time.Now}, route.NewRouter(affinity.NewAddresses(0, 0)), &proxy.Server{})
	isRefused := func() bool { return r.Find(netip.MustParseAddr("192.0.2.1"), "") != nil }
	wasEnabled := false
	for _, isEnabled := range []bool{false, true, true, false} {
		r.Tighten(&mesh.Snapshot{ClientRules: rules, Backends: mesh.NewBackends(mesh.Backend{ID: "shop-1", App: "shop", Healthy: isEnabled})})
		between := isRefused()
		r.Loosen()
		if between != (wasEnabled || isEnabled) || isRefused() != isEnabled {
			t.Errorf("enabled from %v to %v: refused in between %v, afterwards %v", wasEnabled, isEnabled, between, isRefused())
		}
		wasEnabled = isEnabled
	}
}
