package api

import (
	"context"
	"net/http"
)

// TrafficSource adds up the traffic of all POPs. Implementations are safe for concurrent use.
type TrafficSource interface {
	Traffic(ctx context.Context) Traffic
}

// Traffic is the response to GET /api/v1/traffic: the sums over all POPs, each since its process started.
// A client is a connection, or a request if the service speaks HTTP.
type Traffic struct {
	Apps     map[string]AppTraffic     `json:"apps"`             // by name; "" is a default listener with several apps
	Backends map[string]BackendTraffic `json:"backends"`         // by ID; of each POP the 1,000 with the most clients
	Silent   []string                  `json:"silent,omitempty"` // POPs that did not answer, or are too old to count
}

// AppTraffic is the traffic of one app.
type AppTraffic struct {
	Served   uint64            `json:"served"`
	Failed   uint64            `json:"failed"`
	Outcomes map[string]uint64 `json:"outcomes,omitempty"` // all clients, by what became of them
	BytesIn  uint64            `json:"bytes_in"`           // to the backends that it has now
	BytesOut uint64            `json:"bytes_out"`          // from them
}

// BackendTraffic is the traffic of one backend.
type BackendTraffic struct {
	Clients  uint64 `json:"clients"` // that were sent to it
	Failed   uint64 `json:"failed"`  // it could not be connected, or ended the connection without an answer
	BytesIn  uint64 `json:"bytes_in"`
	BytesOut uint64 `json:"bytes_out"`
}

func (s *Server) traffic(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, http.StatusOK, s.cfg.Traffic.Traffic(r.Context()))
}
