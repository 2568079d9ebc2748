package node

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/geo/mmdb"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy"
	"github.com/edgeproxy/edgeproxy/proxy/access"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// countryTable returns the region of each country.
func countryTable(cfg *config.Config) (*geo.Table, error) {
	overrides := make(map[string]geo.Region, len(cfg.Countries))
	for c, r := range cfg.Countries {
		overrides[c] = geo.Region(r)
	}
	t, err := geo.NewTable(overrides)
	if err != nil {
		return nil, fmt.Errorf("invalid setting \"countries\" in %s: %w", cfg.File, err)
	}
	return t, nil
}

// regionNetworks returns the networks that have a region.
func regionNetworks(cfg *config.Config) (all []mmdb.Network) {
	positions := regionPositions(cfg)
	for network, region := range cfg.Networks {
		prefix, _ := netip.ParsePrefix(network) // the configuration is valid
		all = append(all, mmdb.Network{Prefix: prefix, Region: geo.Region(region), At: geo.Region(region).Locate(positions)})
	}
	return all
}

// selfPOP returns this POP as the configuration describes it.
func selfPOP(cfg *config.Config, node string) mesh.POP {
	p := mesh.POP{Node: node, Region: geo.Region(cfg.Region), Position: geo.Region(cfg.Region).Locate(regionPositions(cfg))}
	if cfg.Position != nil {
		p.Position = geo.Position{Lat: cfg.Position[0], Lon: cfg.Position[1]}.Vector()
	}
	return p
}

// regionPositions returns the positions of regions that the configuration sets.
func regionPositions(cfg *config.Config) map[geo.Region]geo.Vector {
	m := make(map[geo.Region]geo.Vector, len(cfg.Regions))
	for r, at := range cfg.Regions {
		m[geo.Region(r)] = geo.Position{Lat: at[0], Lon: at[1]}.Vector()
	}
	return m
}

// proxySettings returns the settings of the proxy. listeners is the number of service listeners.
func proxySettings(cfg *config.Config, listeners int) proxy.Settings {
	s := proxy.Settings{
		ConnectTimeout: cfg.ConnectTimeout, Attempts: cfg.ConnectAttempts, BackendWait: cfg.BackendWait,
		IdleTimeout: cfg.IdleTimeout, LingerTimeout: cfg.LingerTimeout,
		HTTPIdleTimeout: cfg.HTTPIdleTimeout, HTTPBodyTimeout: cfg.HTTPBodyTimeout, CacheBytes: int64(cfg.CacheMB) << 20,
		Drain: cfg.Drain, AccessLog: cfg.AccessLog, Forwarders: cfg.TrustedForwarders,
		MaxConnections: maxConnections(cfg.MaxConnections, listeners),
		Descriptors:    clientDescriptors(listeners),
		PinWorkers:     pinsWorkers(cfg.PinWorkers, "/proc/self/status"),
		ExemptLoopback: true,
		HealthChecks:   hasDefaultCheck(cfg),
		Guard: access.Limits{
			Allow: cfg.AllowClients, Deny: cfg.DenyClients,
			Connections: cfg.ClientConnections, Rate: cfg.ClientRate,
			IPv4Bits: cfg.ClientPrefix[0], IPv6Bits: cfg.ClientPrefix[1],
		},
	}
	changedByProgram := cfg.HeaderTimeout != 3*time.Second
	if cfg.Explicit("header_timeout_ms") || changedByProgram { // otherwise TLS gets the proxy's longer default
		s.HeaderTimeout = cfg.HeaderTimeout
	}
	if cfg.ProxyProtocol {
		s.Trusted = append([]netip.Prefix{}, cfg.TrustedProxies...)
	}
	return s
}

// defaultCheck parses the setting health_check.
func defaultCheck(cfg *config.Config) (mesh.Check, error) {
	c, err := mesh.ParseCheck(cfg.HealthCheck)
	if err != nil {
		return c, fmt.Errorf("%s: %w", cfg.Origin("health_check"), err)
	}
	return c, nil
}

func hasDefaultCheck(cfg *config.Config) bool {
	check, _ := defaultCheck(cfg) // a POP does not start with an invalid one
	return check.Kind != mesh.CheckOff
}

// routerSettings returns the settings of the router.
func routerSettings(cfg *config.Config) route.Tuning {
	return route.Tuning{
		Panic: int64(cfg.PanicThreshold), HardMargin: cfg.HardMargin,
		ByDistance: cfg.RegionOrder == "distance", KeepsNear: cfg.ClientRegion == "nearest",
	}
}

const (
	// loopDivisor is the divisor for the POP's connections that a possible loop gets: a tenth.
	loopDivisor = 10
	// minForLoops is the minimum, for a small POP, where a tenth is soon the usual load.
	minForLoops = 50
	// maxLocalPorts is the number of connections with one address that a Linux machine can have.
	maxLocalPorts = 28000
)

// loopLimit returns the maximum number of connections of a possible loop. connections is the maximum of the
// POP.
func loopLimit(connections int) int64 {
	return int64(max(min(connections, maxLocalPorts)/loopDivisor, minForLoops))
}
