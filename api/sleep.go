package api

import (
	"context"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

// SleepPollTime is the time after which a POP responds to a SleepQuestion without a step.
const SleepPollTime = 25 * time.Second

// SleepQuestion is the body of POST /api/v1/sleep/{id}, by which an agent asks what to do with a backend that may sleep.
type SleepQuestion struct {
	State wake.Question `json:"state"`
	After int64         `json:"after_ms"`       // for which the backend must be unused before it sleeps
	Addr  string        `json:"addr,omitempty"` // of the backend, as the agent knows it

	StopFailure string `json:"stop_failure,omitempty"` // for a warning of status; empty: the last stop has not failed
}

// SleepStep is the response to a SleepQuestion. It has no command and no argument for one.
type SleepStep struct {
	Do   wake.Step `json:"do,omitempty"`      // empty: ask again
	Wait int64     `json:"wait_ms,omitempty"` // the queue timeout of the app

	// CutOff is set if the POP misses half of the mesh. The agent should then also ask another POP.
	CutOff bool `json:"cut_off,omitempty"`
}

// AskSleep waits up to SleepPollTime for the next step of a backend's agent. It returns ErrNotFound if the backend is
// not registered, or not at that address. Only ctx limits the request.
func (c *Client) AskSleep(ctx context.Context, id string, q SleepQuestion) (SleepStep, error) {
	path, err := resourcePath("sleep", "id", id)
	if err != nil {
		return SleepStep{}, err
	}
	return call[SleepStep](ctx, c.withTimeout(0), http.MethodPost, path, nil, q)
}

// WakeBackend starts a backend that is asleep, as a waiting client does. It returns at once.
func (c *Client) WakeBackend(ctx context.Context, id string) error {
	return c.callNamed(ctx, http.MethodPost, "backends", id, "/wake", nil)
}
