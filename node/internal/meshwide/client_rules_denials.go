package meshwide

import (
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/access"
)

// Denials finds the apps whose rules refuse every client.
type Denials struct {
	broad   *access.Rules   // the rules that deny all clients, or a whole address family
	allowed map[string]bool // apps with a rule that allows some clients; "" stands for all apps
}

// NewDenials returns the denials by the rules that are in force.
func NewDenials(rules []mesh.ClientRule, now time.Time) Denials {
	var broad []mesh.ClientRule
	allowed := map[string]bool{}
	for _, r := range rules {
		if r.Allow && (r.Until.IsZero() || now.Before(r.Until)) {
			allowed[r.App] = true
		} else if !r.Allow && IsBroad(r.Clients) {
			broad = append(broad, r)
		}
	}
	return Denials{access.New(broad, now), allowed}
}

// Of returns a rule by which every client of the app is refused, or nil if some may connect.
func (d Denials) Of(app string) *mesh.ClientRule {
	if d.allowed[app] || d.allowed[""] || d.broad.Find(netip.IPv6Unspecified(), app, nil) == nil {
		return nil
	}
	return d.broad.Find(netip.IPv4Unspecified(), app, nil)
}

// AtDefault is Of for a default listener of several apps. setting is the POP's setting app.
func (d Denials) AtDefault(snap *mesh.Snapshot, setting string) *mesh.ClientRule {
	if d.broad == nil {
		return nil // without a pass over the apps
	}
	for _, app := range dispatch.EnabledAtDefault(snap, setting) {
		if rule := d.Of(app); rule != nil {
			return rule
		}
	}
	return nil
}
