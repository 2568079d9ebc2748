package api

import (
	"context"
	"net/http"

	"github.com/edgeproxy/edgeproxy/internal/wire"
)

// Zones contains the public DNS zones of the mesh and their name servers.
type Zones struct {
	Zones   []string     `json:"zones"` // without a dot at the end
	Servers []NameServer `json:"servers"`

	// RelayedCountries are sent to a POP that relays them to another region, and would not with client_region: nearest.
	RelayedCountries []string `json:"relayed_countries,omitempty"`
}

// NameServer is a name server of the public zones, to which their parent zones delegate.
type NameServer struct {
	Name    string   `json:"name"` // relative to the zone, such as ns1
	Addrs   []string `json:"addrs"`
	Problem string   `json:"problem,omitempty"`
}

// NameServers is the body of PUT /api/v1/zones/servers.
type NameServers struct {
	POPs []string `json:"pops"` // that become the name servers, with their public addresses
}

// Zones returns the public zones and their name servers.
func (c *Client) Zones(ctx context.Context) (Zones, error) {
	z, err := call[Zones](ctx, c, http.MethodGet, "/api/v1/zones", nil, nil)
	z.Zones, z.Servers = wire.OrEmpty(z.Zones), wire.OrEmpty(z.Servers)
	return z, err
}

// SetNameServers makes these POPs the name servers. It returns ErrNotFound, or ErrConflict if one has no public address.
func (c *Client) SetNameServers(ctx context.Context, pops []string) error {
	_, err := call[struct{}](ctx, c, http.MethodPut, "/api/v1/zones/servers", nil, NameServers{pops})
	return err
}
