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
	accepted, err := Confirmed{}, error(ErrNotFound)
	if s.cfg.Accepter != nil { // nil in a program that was written before the field
		accepted, err = s.cfg.Accepter.Accept(r.Context(), r.PathValue("app"))
	}
	s.respond(w, http.StatusOK, accepted, err)
}

// Accept implements Accepter. A POP before 0.5 returns an error.
func (c *Client) Accept(ctx context.Context, app string) (Confirmed, error) {
	return call[Confirmed](ctx, c, http.MethodPost, "/api/v1/services/"+url.PathEscape(app)+"/accept", nil, nil)
}
