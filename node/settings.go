package node

import (
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
)

// configure applies the current configuration and the number of service listeners to the
// proxy.
func (n *Node) configure() {
	cfg := n.latest.Load()
	s := proxySettings(cfg, int(n.serviceListeners.Load()))
	n.server.Configure(s)
	n.health.SetIdleTimeout(cfg.IdleTimeout)
	n.gates.Off.Store(!cfg.OverloadGate)
	n.server.Outliers().SetEnabled(cfg.Outliers)
	n.server.RequestLog().Configure(n.cfg.DBPath+".requests", cfg.KeepRequests)
	n.router.LimitLoops(loopLimit(s.MaxConnections), cfg.AllowBackends)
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
func (n *Node) waitingSettings(next *config.Config) []string {
	return slices.DeleteFunc(n.cfg.ChangedFrozen(next), func(key string) bool {
		return key == "cluster_key" && n.isRotatedKey(next.ClusterKey)
	})
}

// isRotatedKey reports whether a rotation has brought this cluster key already, so that a start with it changes nothing.
func (n *Node) isRotatedKey(key config.Secret) bool {
	r := n.db.Replication()
	return r != nil && n.cfg.ClusterKey != "" && r.KnowsClusterKey(key)
}

// runningSettings implements api.SettingSource.
type runningSettings struct{ n *Node }

func (r runningSettings) Settings(context.Context) (list []api.Setting, _ error) {
	latest := r.n.latest.Load()
	waiting := r.n.waitingSettings(latest)
	for _, s := range config.Settings() {
		cfg := r.n.cfg
		if s.Live {
			cfg = latest
		}
		list = append(list, api.Setting{Key: s.Key, Value: cfg.Text(s.Key), Origin: cfg.Origin(s.Key), RestartNeeded: slices.Contains(waiting, s.Key)})
	}
	return list, nil
}
