package api

import (
	"context"
	"net/http"
	"net/url"

	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// PastWarnings is the response to GET /api/v1/warnings: the outages and risks of a period, each with its times.
type PastWarnings = requestlog.PastWarnings

// PastWarnings returns the warnings of all POPs since a time in RFC 3339, or a duration before now such as "24h".
func (c *Client) PastWarnings(ctx context.Context, since string) (PastWarnings, error) {
	return call[PastWarnings](ctx, c, http.MethodGet, "/api/v1/warnings", url.Values{"since": {since}}, nil)
}
