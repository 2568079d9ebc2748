package meshwide

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// ClientRules that are meant for the visitors of a site can also hit a database.

// Opening is an app that denies all clients, and that a more specific rule for every app opens to some.
type Opening struct {
	App     string
	Clients []mesh.Clients
}

// Openings returns the apps that rules without an app open, sorted. It leaves out the clients that the app's own
// rules name too.
func Openings(rules []mesh.ClientRule, now time.Time) (all []Opening) {
	var allows []mesh.Clients
	byApp, closed := map[string][]mesh.ClientRule{}, map[string]bool{}
	for _, r := range InForce(rules, now) {
		switch {
		case !r.Until.IsZero() && !now.Before(r.Until):
		case r.App != "":
			byApp[r.App] = append(byApp[r.App], r)
			closed[r.App] = closed[r.App] || !r.Allow && IsBroad(r.Clients)
		case r.Allow && r.Clients != mesh.Clients{} && !r.Clients.Network.Addr().IsLoopback():
			allows = append(allows, r.Clients)
		}
	}
	for _, app := range slices.Sorted(maps.Keys(closed)) {
		if !closed[app] {
			continue
		}
		own := access.New(byApp[app], now)
		if opened := slices.DeleteFunc(slices.Clone(allows), func(c mesh.Clients) bool { return !overridesDenial(c, own, app) }); len(opened) > 0 {
			all = append(all, Opening{app, opened})
		}
	}
	return all
}

// IsBroad reports whether c has all clients, or a whole address family.
func IsBroad(c mesh.Clients) bool { return c.Country == "" && c.Network.Bits() <= 0 }

// overridesDenial reports whether the own rules of an app refuse some clients only by a broad rule.
func overridesDenial(c mesh.Clients, own *access.Rules, app string) bool {
	sample := netip.IPv4Unspecified()
	if c.Network.IsValid() {
		sample = c.Network.Addr()
	}
	r := own.Find(sample, app, func(netip.Addr) string { return c.Country })
	if r == nil || r.Clients == c {
		return false
	}
	coversOnlyPart := r.Clients.Network.Bits() > max(c.Network.Bits(), 0)
	return coversOnlyPart || !r.Allow && IsBroad(r.Clients)
}

// Lockout is a loopback listener at which a rule refuses the programs of the POP's own machine.
type Lockout struct {
	App    string
	Listen netip.AddrPort
	Client netip.Addr
	Rule   *mesh.ClientRule
}

// Lockouts returns the loopback listeners of services whose own clients the rules refuse.
func Lockouts(snap *mesh.Snapshot, now time.Time) (all []Lockout) {
	rules := access.New(InForce(snap.ClientRules, now), now)
	for _, s := range snap.Services {
		for _, listen := range s.Listen {
			at, err := netip.ParseAddrPort(listen)
			if err != nil || !at.Addr().IsLoopback() {
				continue
			}
			client := netip.AddrFrom4([4]byte{127, 0, 0, 1}) // the source that Linux gives for all of 127.0.0.0/8
			if at.Addr().Is6() {
				client = at.Addr()
			}
			if r := rules.Find(client, s.App, func(netip.Addr) string { return "" }); r != nil && !r.Allow {
				all = append(all, Lockout{s.App, at, client, r})
			}
		}
	}
	return all
}
