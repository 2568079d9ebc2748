package node

import (
	"net/http"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/replication"
	"github.com/edgeproxy/edgeproxy/node/internal/status/metrics"
	"github.com/edgeproxy/edgeproxy/node/internal/status/warnings"
)

// metrics returns the handler for /metrics.
func (n *Node) metrics() http.Handler {
	return metrics.Handler(metrics.Config{
		Version: n.opts.Version, Node: n.installation.Node, Region: n.cfg.Region, MaxBackends: n.cfg.BackendMetrics, Forwards: len(n.cfg.DNSForward) > 0,
	}, metrics.Parts{
		Router: n.router, Keys: n.affinity.Keys(), Server: n.server, Health: n.health, Countries: n.geo, Certificates: n.certs, Events: n.eventFeed, Losses: n.losses, Outcomes: n.outcomes, Warnings: n.warnings, Overlay: n.overlay,
		Links: n.links, Gates: n.gates, Registrations: &n.registryCounts, Rights: n.rightsClient, DNS: n.dnsServer, Announcer: n.announcer,
	}, measuredPOP{n.parts}, n.log)
}

// measuredPOP implements metrics.POP.
type measuredPOP struct{ *parts }

func (p measuredPOP) Replication() *replication.Replication { return p.db.Replication() }
func (p measuredPOP) NotReady() []string                    { return p.readiness.NotReady() }
func (p measuredPOP) Faults() []mesh.Fault                  { return p.faults() }
func (p measuredPOP) Reads() uint64                         { return p.db.Loader().Reads() }

func (p measuredPOP) Unusable() map[string]api.Warning {
	return warnings.Unusable(p.router.Snapshot(), p.defaultListener(), p.meshTime())
}
