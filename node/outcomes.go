package node

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/warnings"
)

// unusable returns the result of warnings.Unusable for this POP.
func (n *Node) unusable() map[string]api.Warning {
	return warnings.Unusable(n.router.Snapshot(), warnings.DefaultListener{Addr: n.addrs.Listen, App: n.cfg.App}, n.meshTime())
}

// clientWarnings returns the warnings about clients that fail, and about apps and agents that no client could use.
func (n *Node) clientWarnings() []api.Warning {
	now := time.Now()
	all := slices.Concat(warnings.Clients(n.outcomes.Failing(now)), warnings.Sorted(n.unusable()))
	apps := n.health.Apps(now)
	for _, f := range n.health.Unreached() {
		if a := apps[f.App]; f.App != "" && (a.Serving > 0 || len(a.Down) == 0) { // otherwise there is a warning about its backends
			all = append(all, api.Warning{Help: "backends-unreachable", Text: n.self.Node + " serves no client of " + f.App + ": " + f.Error + "; check routes and firewalls", Command: "edgeproxy backend list"})
		}
	}
	if r := n.db.Registry(); r != nil {
		all = append(all, r.Warnings()...)
	}
	return all
}
