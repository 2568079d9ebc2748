package api

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/requestlog"
)

// PastWarnings is the response to GET /api/v1/warnings: the outages and risks of a period, each with its times.
type PastWarnings = requestlog.PastWarnings

// WarningSource gathers the past warnings of all POPs. Implementations are safe for concurrent use.
type WarningSource interface {
	PastWarnings(ctx context.Context, since time.Time) (PastWarnings, error)
}

func (s *Server) pastWarnings(w http.ResponseWriter, r *http.Request) {
	var found PastWarnings
	since, err := parseWarningsSince(r)
	if err == nil {
		found, err = s.cfg.Warnings.PastWarnings(r.Context(), since)
	}
	s.respond(w, http.StatusOK, found, err)
}

func parseWarningsSince(r *http.Request) (since time.Time, _ error) {
	query, err := parseParameters(r, "since")
	if err != nil {
		return since, err
	}
	if err := requestlog.ParseTime(&since, cmp.Or(query.Get("since"), "24h"), time.Now()); err != nil {
		return since, &mesh.FieldError{Field: "since", Message: "give " + err.Error()}
	}
	if time.Until(since) > requestlog.Around {
		return since, &mesh.FieldError{Field: "since", Message: "is in the future"}
	}
	return since, nil
}

// PastWarnings returns the warnings of all POPs since a time in RFC 3339, or a duration before now such as "24h".
func (c *Client) PastWarnings(ctx context.Context, since string) (PastWarnings, error) {
	return call[PastWarnings](ctx, c, http.MethodGet, "/api/v1/warnings", url.Values{"since": {since}}, nil)
}
