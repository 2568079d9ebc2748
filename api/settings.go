package api

import (
	"context"
	"net/http"
)

// Setting is a setting with which a POP runs. GET /api/v1/settings lists them all.
type Setting struct {
	Key    string `json:"key"`
	Value  string `json:"value"`  // as it was written; secrets are "(hidden)"
	Origin string `json:"origin"` // a flag, a variable, "KEY in FILE" or "default"
	// RestartNeeded is true if a reload has read another value, which applies only after a restart.
	RestartNeeded bool `json:"restart_needed"`
}

// Settings returns the settings with which the POP runs.
func (c *Client) Settings(ctx context.Context) ([]Setting, error) {
	return call[[]Setting](ctx, c, http.MethodGet, "/api/v1/settings", nil, nil)
}
