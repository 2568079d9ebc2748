package node

import (
	"context"
	"fmt"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/rs/zerolog"
)

// openGeo opens the country database. A damaged file fails an upgrade, because the old process may have better data.
func (n *Node) openGeo(cfg *config.Config) error {
	table, err := countryTable(cfg)
	if err != nil {
		return err
	}
	log := n.log.With().Str("component", "geo").Logger()
	onReload := func(info mmdb.Info, err error) {
		n.followGeo()
		logGeo(log, info, err)
	}
	n.geo, err = mmdb.New(mmdb.Config{Path: cfg.GeoIPPath, AllowFallback: !n.opts.Estate.Succeeds(), OnReload: onReload}, table)
	if err == nil {
		n.geo.SetNetworks(regionNetworks(cfg))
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
			Msg("the country database has only IPv4 addresses, so the embedded one answers for IPv6")
	}
}

// checkGeoFallback returns an error if the country database is damaged and an access rule depends on it.
func (n *Node) checkGeoFallback(context.Context) error {
	if !n.geo.IsFallback() {
		return nil
	}
	if rule := meshwide.NamingCountry(n.router.Snapshot(), n.opts.Now()); rule != "" {
		return fmt.Errorf("%w (the embedded database cannot replace it, because %s names a country)", n.geo.Err(), rule)
	}
	n.log.Error().Err(n.geo.Err()).Msg("the country database is damaged, starting with the embedded one")
	n.followGeo()
	return nil
}

// followGeo updates the parts that depend on the state of the country database.
func (n *Node) followGeo() {
	n.clientRules.SetCountriesInDoubt(n.geo.IsFallback())
	n.warnings.Signal()
}

// geoFaults returns a fault if the file of the country database cannot be used.
func (n *Node) geoFaults() []mesh.Fault {
	err := n.geo.Err()
	if err == nil {
		return nil
	}
	effect := "keeps its previous GeoIP data"
	if n.geo.IsFallback() {
		effect = "uses the embedded GeoIP data"
	}
	if meshwide.NamingCountry(n.router.Snapshot(), n.opts.Now()) != "" {
		if n.geo.IsFallback() {
			effect += ", admits no client by country"
		}
		effect += " and cannot restart"
	}
	if reload, ok := err.(interface{ Cause() error }); ok {
		err = reload.Cause() // effect says the rest, and a fault has little room
	}
	f := mesh.NewFault("", "", effect+": "+err.Error())
	f.POP = n.self.Node
	return []mesh.Fault{f}
}
