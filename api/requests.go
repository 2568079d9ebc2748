package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// Requests is the response to GET /api/v1/requests: the HTTP requests that the POPs remember, or their sums.
type Requests = requestlog.Result

// RequestSource searches the requests of all POPs. Implementations are safe for concurrent use.
type RequestSource interface {
	Requests(ctx context.Context, q *requestlog.Query) (Requests, error)
}

func (s *Server) requests(w http.ResponseWriter, r *http.Request) {
	q, err := parseRequestQuery(r)
	if errors.Is(err, ErrToken) {
		writeUnauthorized(w, "")
		return
	}
	var found Requests
	if err == nil {
		found, err = s.cfg.Requests.Requests(r.Context(), q)
	}
	s.respond(w, http.StatusOK, found, err)
}

// parseRequestQuery returns the query in the URL, if the token permits it.
func parseRequestQuery(r *http.Request) (*requestlog.Query, error) {
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, &mesh.FieldError{Message: "invalid URL parameters: " + err.Error()}
	}
	q, err := requestlog.ParseQuery(values, time.Now())
	if t, _ := r.Context().Value(tokenKey{}).(Token); err == nil && t.Role == RoleRead && q.IsPersonal() {
		if t == anonymous {
			return nil, ErrToken
		}
		return nil, forbiddenError(fmt.Sprintf("the token %s has the role read, which allows only sums by status, backend, time or country, and no filter "+
			"by ID, host, path or client: use a token with the role requests or admin", t.Name))
	}
	return q, err
}

// Requests returns the HTTP requests that the URL parameters of GET /api/v1/requests select.
func (c *Client) Requests(ctx context.Context, parameters url.Values) (Requests, error) {
	return call[Requests](ctx, c, http.MethodGet, "/api/v1/requests", parameters, nil)
}
