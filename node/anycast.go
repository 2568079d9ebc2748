package node

import (
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/node/internal/anycast"
)

// openAnycast prepares the addresses if there are any.
func (n *Node) openAnycast(cfg *config.Config) error {
	if len(cfg.Anycast) == 0 {
		return nil
	}
	addrs, err := anycast.OpenLocalRoutes(cfg.Anycast)
	if err != nil {
		return fmt.Errorf("%s: %w", cfg.Origin("anycast"), err)
	}
	n.announcer = anycast.NewAnnouncer(anycast.Config{Self: n.installation.Node, Upgraded: n.opts.Estate.Succeeds(), Now: n.meshTime}, addrs, anycastPOP{n}, &n.db, n.log)
	return nil
}

// anycastPOP implements anycast.POP.
type anycastPOP struct{ n *Node }

func (p anycastPOP) State() steering.State { return p.n.readiness.State() }
func (p anycastPOP) Retired() bool         { return p.n.upgrader.Retired() }
func (p anycastPOP) Dead() map[string]bool { return p.n.health.Dead(p.n.db.POPs().Peers, time.Now()) }

// InMaintenance implements anycast.POP.
func (p anycastPOP) InMaintenance(pop string) bool {
	_, out := p.n.pops.Maintenance(pop)
	return out
}

// ServesApp implements anycast.POP.
func (p anycastPOP) ServesApp(now time.Time) bool { return p.n.health.ServesApp(now) }
