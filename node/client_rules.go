package node

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// ClientRules implements api.Clients.
func (n *Node) ClientRules(context.Context) ([]api.ClientRule, error) {
	return n.clientRules.List(), nil
}

// SetClientRule implements api.Clients.
func (n *Node) SetClientRule(ctx context.Context, set api.ClientRule) (api.ClientRule, error) {
	effects := n.WatchEffects()
	v, err := n.clientRules.Set(ctx, set)
	if err == nil {
		var warnings []string
		warnings, v.Notes = effects()
		v.Warnings = append(v.Warnings, slices.DeleteFunc(warnings, func(text string) bool { return slices.Contains(v.Warnings, text) })...)
	}
	return v, err
}

// DeleteClientRule implements api.Clients.
func (n *Node) DeleteClientRule(ctx context.Context, id string) error {
	return n.clientRules.Delete(ctx, id)
}

// Explain implements api.POP. It also reports whether this POP refuses the client and, with a public zone, to which
// POPs DNS sends the client.
func (n *Node) Explain(ctx context.Context, client netip.Addr, app string) (route.Explanation, error) {
	return n.ExplainRequest(ctx, client, app, api.RequestDetails{})
}

// ExplainRequest is Explain for a request with details.
func (n *Node) ExplainRequest(ctx context.Context, client netip.Addr, app string, r api.RequestDetails) (route.Explanation, error) {
	e, err := n.popAdmin.ExplainRequest(ctx, client, app, r)
	paths := n.paths()
	for i := range e.Candidates {
		c := &e.Candidates[i]
		c.Through = n.tunnels.Carrier(c.Through)
		c.Via, c.RTT = paths[c.Through].Via, paths[c.Through].RTT
	}
	if err == nil && e.App != "" && n.dnsServer != nil {
		client = client.Unmap()
		e.POPs = n.dnsServer.Choose(e.App, client)
	}
	if err == nil {
		n.explainClientRules(&e, client)
	}
	return e, err
}

// explainClientRules adds the client rule of the service, or that of the app of a rule of --match if it refuses the client.
func (n *Node) explainClientRules(e *route.Explanation, client netip.Addr) {
	if n.server.Denies(client) {
		e.Chosen, e.Reason = "", route.ReasonDenied
		return
	}
	rule := n.clientRules.Find(client, e.App)
	if passesService := rule == nil || rule.Allow; passesService && e.MatchedApp != "" {
		rule = cmp.Or(n.server.AccessRule(client, e.MatchedApp), rule)
	}
	if rule == nil {
		return
	}
	if e.Rule = meshwide.RuleText(rule); !rule.Allow {
		e.Chosen, e.Reason, e.Answer = "", route.ReasonDenied, ""
	}
}
