package node

import (
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/node/internal/anycast"
	"github.com/edgeproxy/edgeproxy/node/internal/upgrade"
)

// newAnnouncer prepares the anycast addresses. It returns nil if there are none.
func newAnnouncer(p *parts, upgrader *upgrade.Upgrader) (*anycast.Announcer, error) {
	if len(p.cfg.Anycast) == 0 {
		return nil, nil
	}
	routes, err := anycast.OpenLocalRoutes(p.cfg.Anycast)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.cfg.Origin("anycast"), err)
	}
	cfg := anycast.Config{Self: p.self.Node, Upgraded: p.opts.Inherited.Succeeds(), Now: p.meshTime}
	return anycast.NewAnnouncer(cfg, routes, anycastPOP{p, upgrader}, &p.db, p.log), nil
}

// anycastPOP implements anycast.POP.
type anycastPOP struct {
	*parts
	upgrader *upgrade.Upgrader
}

func (p anycastPOP) State() steering.State { return p.readiness.State() }
func (p anycastPOP) Retired() bool         { return p.upgrader.Retired() }
func (p anycastPOP) Dead() map[string]bool { return p.health.Dead(p.db.POPs().Peers, time.Now()) }

// InMaintenance implements anycast.POP.
func (p anycastPOP) InMaintenance(pop string) bool {
	_, out := p.pops.Maintenance(pop)
	return out
}

// ServesApp implements anycast.POP.
func (p anycastPOP) ServesApp(now time.Time) bool { return p.health.ServesApp(now) }
