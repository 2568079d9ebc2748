package guards

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// ShutOut is one app's rule for all clients, by which the default listener also refuses clients that another app admits.
type ShutOut struct {
	Rule  *mesh.ClientRule
	Other string
}

// ClosesOneApp reports whether a rule denies all clients, or a whole address family, for one app.
func ClosesOneApp(r mesh.ClientRule) bool {
	return r.App != "" && !r.Allow && meshwide.IsBroad(r.Clients)
}

// ShutOuts returns those at the default listener of a POP, at most one for each other app.
func ShutOuts(snap *mesh.Snapshot, pop POP) (all []ShutOut) {
	isClosingRule := func(r mesh.ClientRule) bool { return ClosesOneApp(r) && dispatch.AtDefault(snap, pop.App, r.App) }
	if pop.Listen == "" || !slices.ContainsFunc(snap.ClientRules, isClosingRule) {
		return nil
	}
	apps := dispatch.EnabledAtDefault(snap, pop.App)
	if len(apps) < 2 {
		return nil
	}
	rules := access.New(meshwide.InForce(snap.ClientRules, pop.Now), pop.Now)
	isNamed := map[string]bool{}
	for _, clients := range sampleClients(snap.ClientRules, apps) {
		closing, admitting := decide(rules, clients, apps)
		for _, other := range admitting {
			if closing != nil && !isNamed[other] {
				isNamed[other] = true
				all = append(all, ShutOut{closing, other})
			}
		}
	}
	return all
}

// sampleClients returns the strangers of each address family, and the clients that one of some sorted apps allows.
func sampleClients(rules []mesh.ClientRule, apps []string) []mesh.Clients {
	all := []mesh.Clients{{Network: netip.PrefixFrom(netip.IPv4Unspecified(), 0)}, {Network: netip.PrefixFrom(netip.IPv6Unspecified(), 0)}}
	for _, r := range rules {
		if _, isOfApps := slices.BinarySearch(apps, r.App); isOfApps && r.Allow {
			all = append(all, r.Clients)
		}
	}
	return all
}

// decide returns a rule for which ClosesOneApp is true and by which one of some apps refuses clients, or nil. It also
// returns the apps that admit them.
func decide(rules *access.Rules, clients mesh.Clients, apps []string) (closing *mesh.ClientRule, admitting []string) {
	addr := cmp.Or(clients.Network.Addr(), netip.IPv4Unspecified())
	for _, app := range apps {
		switch r := rules.Find(addr, app, func(netip.Addr) string { return clients.Country }); {
		case r == nil || r.Allow:
			admitting = append(admitting, app)
		case ClosesOneApp(*r):
			closing = cmp.Or(closing, r)
		}
	}
	return closing, admitting
}

// shutOutRefusal returns an error if a change shuts out the clients of a further app.
func shutOutRefusal(before, after *mesh.Snapshot, pop POP) error {
	added := ShutOuts(after, pop)
	if len(added) == 0 {
		return nil
	}
	wasShutOut := map[string]bool{}
	for _, s := range ShutOuts(before, pop) {
		wasShutOut[s.Other] = true
	}
	i := slices.IndexFunc(added, func(s ShutOut) bool { return !wasShutOut[s.Other] })
	if i < 0 {
		return nil
	}
	remedy := `first take one of the apps off it, by "edgeproxy service set APP" with --listen :PORT or --private`
	if pop.App == dispatch.AllApps {
		remedy = `with the setting app: '*' it also serves the apps with --listen, so first remove that setting, or make one of the apps --private`
	}
	cause := fmt.Errorf(`the rule "deny %s" of app %q would also shut out clients of app %q, because the default listener (%s) serves both, `+
		"and cannot tell which one a client wants", added[i].Rule.Clients, added[i].Rule.App, added[i].Other, pop.Listen)
	return force.WithRemedy(cause, "; "+remedy+"; or use --force")
}
