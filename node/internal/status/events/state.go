package events

import (
	"cmp"
	"encoding/json"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// serviceState is a service without the fields that are not in its row.
type serviceState struct {
	api.Service
	Backends    omitted `json:"backends,omitempty"`
	Up          omitted `json:"up,omitempty"`
	Connections omitted `json:"connections,omitempty"`
	Faults      omitted `json:"faults,omitempty"`
}

type omitted []int

// sameState reports whether a backend looks the same to a watcher in both versions.
// Heartbeats do not count.
func sameState(a, b *mesh.Backend) bool {
	x, y := *a, *b
	x.Check, y.Check, x.Registration, y.Registration = nil, nil, nil, nil
	if x != y || (a.Check == nil) != (b.Check == nil) || a.Check != nil && *a.Check != *b.Check {
		return false
	}
	return failing(a) == failing(b) && a.SleepState() == b.SleepState()
}

// failing returns the fault that the agent of a backend reports, or "".
func failing(b *mesh.Backend) string {
	if b.Registration == nil || b.Sleeps() {
		return b.StartFailure()
	}
	return b.Registration.Failing
}

// backendState returns the state of a backend for watchers. Its State is the reason why routing
// excludes the backend, or "up".
func backendState(b *mesh.Backend) api.BackendState {
	s := api.BackendState{
		ID: b.ID, Row: b.Row, App: b.App, Region: string(b.Region), Addr: b.Addr.String(), Healthy: b.Healthy,
		Weight: b.Weight, SoftLimit: b.SoftLimit, HardLimit: b.HardLimit, Country: b.Country,
		State: cmp.Or(string(route.Excluded(b, 0)), "up"), Failing: failing(b),
	}
	if !b.Addr.IsValid() || !b.Transport.IsPlainTCP() { // only the POP that reaches it resolves its name
		s.Addr = b.HostPort()
	}
	if b.Check != nil {
		s.HealthCheck = b.Check.WithoutSecrets().String()
	}
	if b.ProxyOut != mesh.ProxyOff {
		s.ProxyProtocol = b.ProxyOut.String()
	}
	return s
}

// marshalState encodes a state as JSON. The types of states can always be encoded.
func marshalState(v any) []byte {
	body, err := json.Marshal(v)
	if err != nil {
		return []byte("null")
	}
	return body
}
