package api

import (
	"context"
	"net/http"
	"time"
)

// LimitedClients is the response to GET /api/v1/clients/limited.
type LimitedClients struct {
	Total   int             `json:"total"` // also of those not listed
	Clients []LimitedClient `json:"clients"`
}

// LimitedClient is a client that the rate limit of a route refuses.
type LimitedClient struct {
	Client string    `json:"client"` // an address, or a network such as an IPv6 /64
	App    string    `json:"app"`
	Route  string    `json:"route"`
	State  string    `json:"state"` // limited or banned
	Until  time.Time `json:"until"` // when its next request may pass
}

// Unbanned is the response to POST /api/v1/clients/unban.
type Unbanned struct {
	Bans   int      `json:"bans"`             // that have ended
	Silent []string `json:"silent,omitempty"` // POPs that do not answer; they learn of it when they are back
}

// UnbanRequest is the body of POST /api/v1/clients/unban.
type UnbanRequest struct {
	Client string `json:"client"`
}

// LimitedClients returns the clients that rate limits refuse. It uses Client, App and Limit of the query.
func (c *Client) LimitedClients(ctx context.Context, q ConnectionQuery) (LimitedClients, error) {
	query := ConnectionQuery{Client: q.Client, App: q.App, Limit: q.Limit}.parameters()
	return call[LimitedClients](ctx, c, http.MethodGet, "/api/v1/clients/limited", query, nil)
}

// Unban ends the bans of an address or a network at all POPs, and resets its counts.
func (c *Client) Unban(ctx context.Context, client string) (Unbanned, error) {
	return call[Unbanned](ctx, c, http.MethodPost, "/api/v1/clients/unban", nil, UnbanRequest{client})
}
