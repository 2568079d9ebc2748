package api

import (
	"context"
	"net/http"
	"net/url"

	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// Requests is the response to GET /api/v1/requests: the HTTP requests that the POPs remember, or their sums.
type Requests = requestlog.Result

// Requests returns the HTTP requests that the URL parameters of GET /api/v1/requests select.
func (c *Client) Requests(ctx context.Context, parameters url.Values) (Requests, error) {
	return call[Requests](ctx, c, http.MethodGet, "/api/v1/requests", parameters, nil)
}
