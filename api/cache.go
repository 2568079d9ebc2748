package api

import (
	"context"
	"net/http"
	"time"
)

// MaxPurgeWait is the longest time for which a purge waits for other POPs.
const MaxPurgeWait = time.Minute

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

// Purge drops cached responses at all POPs.
func (c *Client) Purge(ctx context.Context, p Purge) (Purged, error) {
	return call[Purged](ctx, c.withTimeout(time.Duration(p.Wait)*time.Millisecond+clientTimeout), http.MethodPost, "/api/v1/cache/purge", nil, p)
}
