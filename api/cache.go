package api

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// MaxPurgeWait is the longest time for which a purge waits for other POPs.
const MaxPurgeWait = time.Minute

// Cache contains the operations on the caches of all POPs. Implementations are safe for concurrent use.
type Cache interface {
	Purge(ctx context.Context, p Purge) (Purged, error) // ErrNotFound
}

// Purge is the request to POST /api/v1/cache/purge. It selects the cached responses of an app that have one of
// the prefixes or tags. Without either it selects all.
type Purge struct {
	App      string   `json:"app"`
	Prefixes []string `json:"prefixes,omitempty"` // of path and query, such as /blog
	Tags     []string `json:"tags,omitempty"`     // from the response's Cache-Tag or Surrogate-Key
	Wait     int64    `json:"wait_ms,omitempty"`  // for the other POPs, up to MaxPurgeWait
}

// Purged is the response to POST /api/v1/cache/purge.
type Purged struct {
	POPs     int      `json:"pops"`              // number of all POPs
	Pending  []string `json:"pending,omitempty"` // POPs that have not confirmed the purge; they purge when it reaches them
	Stopped  []string `json:"stopped,omitempty"` // POPs that count as purged, because they will start with an empty cache
	Warnings []string `json:"warnings,omitempty"`
}

func (s *Server) purge(w http.ResponseWriter, r *http.Request) {
	p, err := decode[Purge](http.MaxBytesReader(w, r.Body, maxBody))
	t, _ := r.Context().Value(tokenKey{}).(Token)
	if err == nil && t.Role == RolePurge && t.App != "" && t.App != p.App {
		err = forbiddenError(fmt.Sprintf("this token is for purges of the app %s, not of %.80q", t.App, p.App))
	}
	var result Purged
	if err == nil {
		result, err = s.cfg.Cache.Purge(r.Context(), p)
	}
	if err == nil {
		s.log.Info().Str("app", p.App).Strs("prefixes", p.Prefixes).Strs("tags", p.Tags).Str("token", t.Name).Msg("cache purged through the admin API")
	}
	s.respond(w, http.StatusOK, result, err)
}

// Purge drops cached responses at all POPs.
func (c *Client) Purge(ctx context.Context, p Purge) (Purged, error) {
	return call[Purged](ctx, c.withTimeout(time.Duration(p.Wait)*time.Millisecond+clientTimeout), http.MethodPost, "/api/v1/cache/purge", nil, p)
}
