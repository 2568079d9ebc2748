package api

import (
	"context"
	"net/http"
	"net/netip"
	"time"
)

// Traffic is the response to GET /api/v1/traffic: the sums over all POPs, each since its process started.
// A client is a connection, or a request if the service speaks HTTP.
type Traffic struct {
	Apps     map[string]AppTraffic     `json:"apps"`             // by app name; "" counts the clients of default listeners that serve several apps
	Backends map[string]BackendTraffic `json:"backends"`         // by backend ID; each POP reports only its 1,000 backends with the most clients
	Silent   []string                  `json:"silent,omitempty"` // POPs that did not answer
	POPs     map[string]POPTraffic     `json:"pops,omitempty"`   // by name
}

// POPTraffic says how traffic enters and leaves one POP.
type POPTraffic struct {
	DefaultApps    []string           `json:"default_apps,omitempty"`    // the apps that its default listener serves
	TrustedProxies []netip.Prefix     `json:"trusted_proxies,omitempty"` // clients that must send a PROXY header
	RoundTrips     map[string]float64 `json:"rtt_ms,omitempty"`          // to the POPs that it has a link with
	Since          time.Time          `json:"since,omitzero"`            // when its counts began

	Digest  string           `json:"digest,omitempty"` // see RecordStatus; empty without a mesh
	Waiting map[string]int64 `json:"waiting,omitzero"` // the HTTP requests that wait there now, by app
}

// AppTraffic is the traffic of one app.
type AppTraffic struct {
	Served   uint64            `json:"served"`
	Failed   uint64            `json:"failed"`
	Outcomes map[string]uint64 `json:"outcomes,omitempty"` // all clients, by what became of them
	BytesIn  uint64            `json:"bytes_in"`           // to the backends that it has now
	BytesOut uint64            `json:"bytes_out"`          // from them

	CacheHits   uint64 `json:"cache_hits,omitempty"`        // requests that a cache has answered without the app
	CacheMisses uint64 `json:"cache_misses,omitempty"`      // requests for which a cache was searched, and the app was asked
	CacheSaved  uint64 `json:"cache_saved_bytes,omitempty"` // of bodies that came from a cache, before compression
}

// BackendTraffic is the traffic of one backend.
type BackendTraffic struct {
	Clients  uint64 `json:"clients"` // that were sent to it
	Failed   uint64 `json:"failed"`  // it could not be connected, or ended the connection without an answer
	BytesIn  uint64 `json:"bytes_in"`
	BytesOut uint64 `json:"bytes_out"`
}

// Traffic returns the traffic of all POPs.
func (c *Client) Traffic(ctx context.Context) (Traffic, error) {
	return call[Traffic](ctx, c, http.MethodGet, "/api/v1/traffic", nil, nil)
}
