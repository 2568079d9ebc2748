package node

import (
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/anycast"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/frontdoor"
	"github.com/edgeproxy/edgeproxy/node/internal/traffic/announcer"
)

// openAnycast prepares the addresses if there are any.
func (n *Node) openAnycast(cfg *config.Config) error {
	if len(cfg.Anycast) == 0 {
		return nil
	}
	addrs, err := anycast.Open(cfg.Anycast)
	if err != nil {
		return fmt.Errorf("%s: %w", cfg.Origin("anycast"), err)
	}
	n.announcer = announcer.New(announcer.Config{Self: n.installation.Node, Upgraded: n.opts.Estate.Succeeds(), Now: n.meshTime}, addrs, anycastPOP{n}, &n.db, n.log)
	return nil
}

// anycastPOP implements announcer.POP.
type anycastPOP struct{ n *Node }

func (p anycastPOP) State() frontdoor.State { return p.n.readiness.State() }
func (p anycastPOP) Retired() bool          { return p.n.upgrader.Retired() }
func (p anycastPOP) Dead() map[string]bool  { return p.n.health.Dead(p.n.db.POPs().Peers, time.Now()) }

// InMaintenance implements announcer.POP.
func (p anycastPOP) InMaintenance(pop string) bool {
	_, out := p.n.pops.Maintenance(pop)
	return out
}

// ServesApp implements announcer.POP.
func (p anycastPOP) ServesApp(now time.Time) bool { return p.n.health.ServesApp(now) }
