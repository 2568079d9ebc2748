package api

import (
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Release is the response to GET /api/v1/apps/{app}/release. It tells which backends of an app serve.
type Release struct {
	POP     string           `json:"pop"`              // that has responded
	Serving []ReleaseBackend `json:"serving"`          // enabled and not drained
	Idle    []ReleaseBackend `json:"idle"`             // drained or disabled
	Switch  *LastSwitch      `json:"switch,omitempty"` // nil if there is none that can be taken back

	Refusal   string   `json:"refusal,omitempty"`    // why the app allows no switch
	OlderPOPs []string `json:"older_pops,omitempty"` // those that cannot count the app's requests
}

// ReleaseBackend is a row of the table backends, with all its replicas.
type ReleaseBackend struct {
	ID   string `json:"id"`
	Addr string `json:"addr"`
	Port uint16 `json:"port"`
	POP  string `json:"pop,omitempty"` // as in Backend

	Disabled   bool `json:"disabled,omitempty"`   // a switch cannot choose it
	Registered bool `json:"registered,omitempty"` // an agent has added it
	Expired    bool `json:"expired,omitempty"`    // its agent sends no heartbeats any more
}

// Machine identifies the machine of a backend. The same private or loopback address is another machine at each POP.
type Machine struct{ POP, Host string }

// Machine returns the machine of the backend.
func (b ReleaseBackend) Machine() Machine {
	host, _, _ := mesh.SplitEndpoint(b.Addr) // the POP has formatted it
	return Machine{b.POP, host}
}

// LastSwitch is a switch of the last hour after which no backend of the app was drained or enabled.
type LastSwitch struct {
	Change   string   `json:"change"` // its ID in the history
	Age      int64    `json:"age_ms"`
	Replaced []string `json:"replaced"` // the backends that it has drained
}

// Switch is the request to PUT /api/v1/apps/{app}/release.
type Switch struct {
	From []string `json:"from"`           // the backends that serve now; if others do, the result is ErrExists
	To   []string `json:"to"`             // the backends that serve afterwards
	Back bool     `json:"back,omitempty"` // it takes the last switch back, and cannot be taken back itself
}

// Copies is the request to POST /api/v1/apps/{app}/release/copies, and its response.
type Copies struct {
	Port  uint16   `json:"port"`
	Of    []string `json:"of"`              // the IDs of the backends to copy
	Added []string `json:"added,omitempty"` // only in the response: the IDs of the copies
}

// The values of Change.Result.
const (
	DeployNotSwitched = "not switched" // it has only added drained backends
	DeploySwitched    = "switched"
	DeployTakenBack   = "taken back"
	DeployUndone      = "undone" // by an operator
)

// AppRelease returns which backends of an app serve, or ErrNotFound.
func (c *Client) AppRelease(ctx context.Context, app string) (Release, error) {
	return callRelease[Release](ctx, c, http.MethodGet, app, "", nil, nil)
}

// SwitchRelease lets some backends of an app serve and drains the others, as one change.
func (c *Client) SwitchRelease(ctx context.Context, app string, s Switch) (Release, error) {
	return callRelease[Release](ctx, c, http.MethodPut, app, "", nil, s)
}

// AddCopies adds drained copies of backends at another port. It needs RoleAdmin.
func (c *Client) AddCopies(ctx context.Context, app string, q Copies) (Copies, error) {
	return callRelease[Copies](ctx, c, http.MethodPost, app, "/copies", nil, q)
}

// RemoveCopies removes backends of an app, if all of them are drained. It needs RoleAdmin.
func (c *Client) RemoveCopies(ctx context.Context, app string, ids []string) error {
	_, err := callRelease[struct{}](ctx, c, http.MethodDelete, app, "/copies", url.Values{"id": ids}, nil)
	return err
}

// ReleaseBackend returns a backend of an app as each POP sees it. If check is set, the POPs check it now, and report
// the state that it would have without a drain. A backend that is asleep then starts.
func (c *Client) ReleaseBackend(ctx context.Context, app, id string, check bool) (Connections, error) {
	query := url.Values{"id": {id}}
	if check {
		query.Set("check", "now")
	}
	return callRelease[Connections](ctx, c, http.MethodGet, app, "/backend", query, nil)
}

// ReleaseRequests returns the sums by folded path of an app's own requests. since and until are durations before now.
func (c *Client) ReleaseRequests(ctx context.Context, app string, since, until time.Duration) (Requests, error) {
	query := url.Values{"since": {since.Round(time.Millisecond).String()}, "until": {until.Round(time.Millisecond).String()}}
	return callRelease[Requests](ctx, c, http.MethodGet, app, "/requests", query, nil)
}

// callRelease is call for a path that begins with that of an app's release.
func callRelease[T any](ctx context.Context, c *Client, method, app, rest string, query url.Values, body any) (result T, err error) {
	path, err := resourcePath("apps", "app", app)
	if err != nil {
		return result, err
	}
	return call[T](ctx, c, method, path+"/release"+rest, query, body)
}
