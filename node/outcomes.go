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

// clientWarnings returns the warnings about clients that fail, and about apps that no client could use.
func (n *Node) clientWarnings() []api.Warning {
	return slices.Concat(warnings.Clients(n.outcomes.Failing(time.Now())), warnings.Sorted(n.unusable()))
}
