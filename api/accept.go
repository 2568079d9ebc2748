package api

import (
	"context"
	"net/http"
	"net/url"
)

// Accepter makes what the visitors of a site get now its usual state, at all POPs that answer.
type Accepter interface {
	Accept(ctx context.Context, app string) (Confirmed, error)
}

func (s *Server) accept(w http.ResponseWriter, r *http.Request) {
	accepted, err := s.cfg.Accepter.Accept(r.Context(), r.PathValue("app"))
	s.respond(w, http.StatusOK, accepted, err)
}

// Accept implements Accepter.
func (c *Client) Accept(ctx context.Context, app string) (Confirmed, error) {
	return call[Confirmed](ctx, c, http.MethodPost, "/api/v1/services/"+url.PathEscape(app)+"/accept", nil, nil)
}
