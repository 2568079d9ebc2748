package api

import (
	"encoding/json"
	"time"
)

// WatchFilter selects events. The zero value selects all.
type WatchFilter struct {
	Kinds []string // backend, service, health, member or warning; empty: all
	App   string   // empty: all
}

// Event is an event of GET /api/v1/watch.
type Event struct {
	ID     string          `json:"id"`   // a stream that starts from this ID continues after this event
	Type   string          `json:"type"` // change, delete, reset, ready, lag, heartbeat or end
	Kind   string          `json:"kind,omitempty"`
	Key    string          `json:"key,omitempty"`
	State  json.RawMessage `json:"state,omitempty"`  // for a change: BackendState, Service without its counts, HealthState, MemberState or AppWarning
	Missed uint64          `json:"missed,omitempty"` // for a lag: number of changes that the stream has skipped
	Reason string          `json:"reason,omitempty"` // for a reset or an end
}

// BackendState is a Backend without the fields that change with every connection. State depends
// only on the database: up, unhealthy, draining, deleted, expired or failing.
type BackendState struct {
	ID            string `json:"id"`
	Row           string `json:"row,omitempty"` // of a replica; see Backend
	App           string `json:"app"`
	Region        string `json:"region"`
	Addr          string `json:"addr"`
	Healthy       bool   `json:"healthy"`
	Weight        int64  `json:"weight"`
	SoftLimit     int64  `json:"soft_limit"`
	HardLimit     int64  `json:"hard_limit"`
	State         string `json:"state"`
	Country       string `json:"country,omitempty"`
	HealthCheck   string `json:"health_check,omitempty"`
	ProxyProtocol string `json:"proxy_protocol,omitempty"`
	Failing       string `json:"failing,omitempty"` // failure that the backend's agent reports
}

// HealthState contains the results of a backend's health checks.
type HealthState struct {
	ID     string    `json:"id"`
	App    string    `json:"app"`
	Down   bool      `json:"down"` // the checks of all POPs fail
	Checks []Verdict `json:"checks"`
}

// MemberState is a Member without its round trip time.
type MemberState struct {
	Name   string            `json:"name"`
	Region string            `json:"region"`
	Addr   string            `json:"addr"`
	Status string            `json:"status"`
	Tags   map[string]string `json:"tags"`
}

// Unavailable returns an error that wraps ErrUnavailable and has the text why.
func Unavailable(why string) error { return remoteError{ErrUnavailable, why} }

// WatchHeartbeatInterval is the longest time without an event in a stream.
const WatchHeartbeatInterval = 15 * time.Second
