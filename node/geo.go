package node

import (
	"fmt"

	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/meshwide"
	"github.com/rs/zerolog"
)

// openGeo opens the country database. A damaged file fails an upgrade, because the old process may have better data.
func (p *process) openGeo() (*mmdb.Resolver, error) {
	table, err := countryTable(p.cfg)
	if err != nil {
		return nil, err
	}
	countries, err := mmdb.New(mmdb.Config{Path: p.cfg.GeoIPPath, AllowFallback: !p.opts.Inherited.Succeeds()}, table)
	if err != nil {
		return nil, err
	}
	countries.SetNetworks(regionNetworks(p.cfg))
	warnIfIPv4Only(p.logOf("geo"), countries.Info())
	return countries, nil
}

func (n *Node) onGeoReload(info mmdb.Info, err error) {
	n.followGeo()
	logGeo(n.logOf("geo"), info, err)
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
func (p *proxyParts) checkGeoFallback() error {
	if !p.geo.IsFallback() {
		return nil
	}
	if rule := meshwide.NamingCountry(p.router.Snapshot(), p.opts.Now()); rule != "" {
		return fmt.Errorf("%w (the embedded database cannot replace it, because %s names a country)", p.geo.Err(), rule)
	}
	p.log.Error().Err(p.geo.Err()).Msg("the country database is damaged, starting with the embedded one")
	p.clientRules.SetCountriesInDoubt(true)
	return nil
}

// followGeo updates the parts that depend on the state of the country database.
func (n *Node) followGeo() {
	n.clientRules.SetCountriesInDoubt(n.geo.IsFallback())
	n.warnings.Signal()
}

// geoFaults returns a fault if the file of the country database cannot be used.
func (p *backendParts) geoFaults() []mesh.Fault {
	err := p.geo.Err()
	if err == nil {
		return nil
	}
	effect := "keeps its previous GeoIP data"
	if p.geo.IsFallback() {
		effect = "uses the embedded GeoIP data"
	}
	if meshwide.NamingCountry(p.router.Snapshot(), p.opts.Now()) != "" {
		if p.geo.IsFallback() {
			effect += ", admits no client by country"
		}
		effect += " and cannot restart"
	}
	if reload, ok := err.(interface{ Cause() error }); ok {
		err = reload.Cause() // effect says the rest, and a fault has little room
	}
	f := mesh.NewFault("", "", effect+": "+err.Error())
	f.POP = p.self.Node
	return []mesh.Fault{f}
}
