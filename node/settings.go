package node

import (
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/config"
)

// configure applies the current configuration and the number of service listeners to the
// proxy.
func (p *proxyParts) configure() {
	cfg := p.latest.Load()
	s := proxySettings(cfg, int(p.serviceListeners.Load()))
	p.server.Configure(s)
	p.health.SetIdleTimeout(cfg.IdleTimeout)
	p.gates.Off.Store(!cfg.OverloadGate)
	p.server.Outliers().SetEnabled(cfg.Outliers)
	p.server.RequestLog().Configure(p.cfg.DBPath+".requests", cfg.KeepRequests)
	p.router.LimitLoops(loopLimit(s.MaxConnections), cfg.AllowBackends)
}

func (p *proxyParts) setListenerCount(count int) {
	p.serviceListeners.Store(int64(count))
	p.configure()
}

// Reload applies the settings that can change while the POP runs, and loads the country
// database again. The log and a warning name the other changed settings, which need a restart.
// The caller sets the log level.
func (n *Node) Reload(ctx context.Context, cfg *config.Config) {
	if n.readiness.Starting() {
		return // with the old configuration; the caller can repeat the reload
	}
	if n.upgrader.Retired() {
		return
	}
	for _, key := range n.waitingSettings(cfg) {
		n.log.Warn().Str("setting", key).Str("from", cfg.Origin(key)).Msg("changed setting needs a restart")
	}
	table, err := countryTable(cfg)
	if err != nil {
		n.log.Error().Err(err).Msg("configuration not reloaded")
		n.RejectSettings(err)
		return
	}
	check, err := defaultCheck(cfg)
	if err != nil {
		n.log.Error().Err(err).Msg("configuration not reloaded")
		n.RejectSettings(err)
		return
	}
	n.health.SetDefaultCheck(check)
	n.router.Tune(routerSettings(cfg))
	n.loopGuard.SetAllowed(cfg.AllowBackends)
	n.geo.SetTable(table)
	n.geo.SetNetworks(regionNetworks(cfg))
	if err := n.geo.Reload(); err != nil {
		logGeo(n.log, n.geo.Info(), err)
	}
	n.followGeo()
	n.certs.Reload()
	n.files.Configure(cfg)
	n.affinity.SetTTL(cfg.BindingTTL)
	n.latest.Store(cfg)
	n.configure()
	n.positions.Store(new(regionPositions(cfg)))
	n.db.Loader().SetPositions(ctx, regionPositions(cfg))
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

// waitingSettings returns the keys of the settings in next that only a restart would apply.
func (p *process) waitingSettings(next *config.Config) []string {
	return slices.DeleteFunc(p.cfg.ChangedFrozen(next), func(key string) bool {
		return key == "cluster_key" && p.isRotatedKey(next.ClusterKey)
	})
}

// isRotatedKey reports whether a rotation has brought this cluster key already, so that a start with it changes nothing.
func (p *process) isRotatedKey(key config.Secret) bool {
	r := p.db.Replication()
	return r != nil && p.cfg.ClusterKey != "" && r.KnowsClusterKey(key)
}
