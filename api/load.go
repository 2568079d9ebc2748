package api

import "time"

// Load is the response to GET /api/v1/load: the open connections of all POPs, as known by the POP
// that responds. The values of each other POP are as old as its Lag.
type Load struct {
	Node     string        `json:"node"` // the POP that responds
	Time     time.Time     `json:"time"`
	POPs     []POPLoad     `json:"pops"`     // first the POP that responds
	Backends []BackendLoad `json:"backends"` // sorted by ID
}

// POPLoad is the load of one POP.
type POPLoad struct {
	Node        string   `json:"node"`
	Region      string   `json:"region"`
	Status      string   `json:"status"`      // see Member
	RTT         *float64 `json:"rtt_ms"`      // see Member; in a POPInfo it is measured, if there is a record stream
	Lag         *float64 `json:"lag_ms"`      // age of its last report; null: too old, so its connections are not counted
	Connections int64    `json:"connections"` // to backends, including those that are being opened
	Rate        float64  `json:"rate"`        // new connections per second
	LastMinute  uint64   `json:"last_minute"` // new connections and HTTP requests in the last minute
	Waiting     *int64   `json:"waiting"`     // HTTP requests that wait for a slot; null: the POP is silent
}

// BackendLoad is a backend with its connections by POP.
type BackendLoad struct {
	Backend
	Rate     float64          `json:"rate"`     // new connections per second through the POP that responds
	Headroom *int64           `json:"headroom"` // further connections until hard_limit; null: unlimited
	ByPOP    map[string]int64 `json:"by_pop"`   // number of connections; without POPs that have none
}
