package api

import (
	"context"
	"net/http"
	"net/url"
)

// Accept makes what the visitors of a site get now its usual state, at all POPs that answer.
func (c *Client) Accept(ctx context.Context, app string) (Confirmed, error) {
	return call[Confirmed](ctx, c, http.MethodPost, "/api/v1/services/"+url.PathEscape(app)+"/accept", nil, nil)
}
