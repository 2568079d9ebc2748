package node

import (
	"context"
	"net/netip"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/traffic/clientrules"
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
	return n.ExplainKey(ctx, client, app, 0)
}

// ExplainKey is Explain for a request whose affinity key has this hash, or 0 for none.
func (n *Node) ExplainKey(ctx context.Context, client netip.Addr, app string, hash uint64) (route.Explanation, error) {
	e, err := n.popAdmin.ExplainKey(ctx, client, app, hash)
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
	if err == nil && n.server.Denies(client) {
		e.Chosen, e.Reason = "", route.ReasonDenied
	} else if rule := n.clientRules.Find(client, e.App); err == nil && rule != nil {
		if e.Rule = clientrules.Text(rule); !rule.Allow {
			e.Chosen, e.Reason = "", route.ReasonDenied
		}
	}
	return e, err
}
