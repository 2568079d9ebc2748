package admin

import (
	"cmp"
	"context"
	"net/netip"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Explain implements api.POP. It also reports whether this POP refuses the client and, with a public zone, to which
// POPs DNS sends the client.
func (r *Running) Explain(ctx context.Context, client netip.Addr, app string) (route.Explanation, error) {
	return r.ExplainRequest(ctx, client, app, api.RequestDetails{})
}

// ExplainRequest is Explain for a request with details.
func (r *Running) ExplainRequest(ctx context.Context, client netip.Addr, app string, details api.RequestDetails) (route.Explanation, error) {
	e, err := r.Admin.ExplainRequest(ctx, client, app, details)
	paths := r.Parts.DB.Paths()
	for i := range e.Candidates {
		c := &e.Candidates[i]
		c.Through = r.Parts.Links.Carrier(c.Through)
		c.Via, c.RTT = paths[c.Through].Via, paths[c.Through].RTT
	}
	if err == nil && e.App != "" && r.Parts.DNS != nil {
		client = client.Unmap()
		e.POPs = r.Parts.DNS.Choose(e.App, client)
	}
	if err == nil {
		r.explainClientRules(&e, client)
	}
	return e, err
}

// explainClientRules adds the client rule of the service, or that of the app of a rule of --match if it refuses the client.
func (r *Running) explainClientRules(e *route.Explanation, client netip.Addr) {
	if r.cfg.Server.Denies(client) {
		e.Chosen, e.Reason = "", route.ReasonDenied
		return
	}
	rule := r.Parts.ClientRules.Find(client, e.App)
	if passesService := rule == nil || rule.Allow; passesService && e.MatchedApp != "" {
		rule = cmp.Or(r.cfg.Server.AccessRule(client, e.MatchedApp), rule)
	}
	if rule == nil {
		return
	}
	e.Rule = meshwide.RuleText(rule)
	if !rule.Allow {
		e.Chosen, e.Reason, e.Answer = "", route.ReasonDenied, ""
	}
}

// ExplainURL implements api.POP.
func (r *Running) ExplainURL(ctx context.Context, client netip.Addr, address string, details api.RequestDetails) (route.Explanation, error) {
	return explainURL(ctx, r, client, address, details)
}
