package node

import (
	"context"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/node/internal/process/settings"
	"github.com/rs/zerolog"
)

func (n *Node) openGeo(cfg *config.Config) error {
	table, err := settings.Countries(cfg)
	if err != nil {
		return err
	}
	log := n.log.With().Str("component", "geo").Logger()
	n.geo, err = mmdb.New(mmdb.Config{Path: cfg.GeoIPPath, OnReload: func(info mmdb.Info, err error) { logGeo(log, info, err) }}, table)
	if err == nil {
		n.geo.SetNetworks(settings.Networks(cfg))
		warnIfIPv4Only(log, n.geo.Info())
	}
	return err
}

func logGeo(log zerolog.Logger, info mmdb.Info, err error) {
	if err != nil {
		log.Error().Err(err).Str("in_use", info.Source).Time("built", info.Built).Msg("cannot load the new country database, keeping the old one")
		return
	}
	log.Info().Str("source", info.Source).Str("type", info.Type).Time("built", info.Built).Msg("country database loaded")
	warnIfIPv4Only(log, info)
}

func warnIfIPv4Only(log zerolog.Logger, info mmdb.Info) {
	if info.IPVersion == 4 {
		log.Warn().Str("source", info.Source).
			Msg("the country database has only IPv4 addresses, so IPv6 clients have no country: use a file that has both")
	}
}

// configure applies the current configuration and the number of service listeners to the
// proxy.
func (n *Node) configure() {
	cfg := n.latest.Load()
	s := settings.Proxy(cfg, int(n.serviceListeners.Load()))
	n.server.Configure(s)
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
		return
	}
	check, err := settings.DefaultCheck(cfg)
	if err != nil {
		n.log.Error().Err(err).Msg("configuration not reloaded")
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
	n.certs.Reload()
	n.files.Configure(cfg)
	n.affinity.SetTTL(cfg.BindingTTL)
	n.latest.Store(cfg)
	n.configure()
	n.positions.Store(new(settings.Positions(cfg)))
	n.db.Loader().SetPositions(ctx, settings.Positions(cfg))
	n.log.Info().Msg("configuration reloaded")
}
