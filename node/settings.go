package node

import (
	"context"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/node/internal/process/settings"
)

// configure applies the current configuration and the number of service listeners to the
// proxy.
func (n *Node) configure() {
	cfg := n.latest.Load()
	s := settings.Proxy(cfg, int(n.serviceListeners.Load()))
	n.server.Configure(s)
	n.health.SetIdleTimeout(cfg.IdleTimeout)
	n.gates.Off.Store(!cfg.OverloadGate)
	n.server.Outliers().SetEnabled(cfg.Outliers)
	n.server.RequestLog().Configure(n.cfg.DBPath+".requests", cfg.KeepRequests)
	n.router.LimitLoops(settings.LoopLimit(s.MaxConnections), cfg.AllowBackends)
}

// Reload applies the settings that can change while the POP runs, and loads the country
// database again. It logs which other changed settings need a restart. The caller sets the
// log level.
func (n *Node) Reload(ctx context.Context, cfg *config.Config) {
	if n.readiness.Starting() {
		return // with the old configuration; the caller can repeat the reload
	}
	if n.upgrader.Retired() {
		return
	}
	for _, key := range n.cfg.ChangedFrozen(cfg) {
		n.log.Warn().Str("setting", key).Str("from", cfg.Origin(key)).Msg("changed setting needs a restart")
	}
	table, err := settings.Countries(cfg)
	if err != nil {
		n.log.Error().Err(err).Msg("configuration not reloaded")
		n.RejectSettings(err)
		return
	}
	check, err := settings.DefaultCheck(cfg)
	if err != nil {
		n.log.Error().Err(err).Msg("configuration not reloaded")
		n.RejectSettings(err)
		return
	}
	n.health.SetDefaultCheck(check)
	n.router.Tune(settings.Router(cfg))
	n.loopGuard.SetAllowed(cfg.AllowBackends)
	n.geo.SetTable(table)
	n.geo.SetNetworks(settings.Networks(cfg))
	if err := n.geo.Reload(); err != nil {
		logGeo(n.log, n.geo.Info(), err)
	}
	n.followGeo()
	n.certs.Reload()
	n.files.Configure(cfg)
	n.affinity.SetTTL(cfg.BindingTTL)
	n.latest.Store(cfg)
	n.configure()
	n.positions.Store(new(settings.Positions(cfg)))
	n.db.Loader().SetPositions(ctx, settings.Positions(cfg))
	if r := n.db.Replication(); r != nil {
		r.Membership.UpdateTags()
	}
	n.settingsError.Store(nil)
	n.warnings.Signal()
	n.log.Info().Msg("configuration reloaded")
}

// RejectSettings makes the POP warn that its next start would fail with err, until a Reload succeeds.
// It is for settings that the caller could not load, and is safe to call at any time.
func (n *Node) RejectSettings(err error) {
	n.settingsError.Store(&err)
	select {
	case <-n.Ready():
		n.warnings.Signal()
	default: // the first poll finds it
	}
}
