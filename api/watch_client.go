package api

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	watchTimeout  = 3 * WatchHeartbeatInterval // without any event, not even a heartbeat
	maxEventBytes = 4 << 20
)

// Watch calls handle for each event after the one with the ID from. If from is "now", it gets only new
// changes. If from is empty or too old, it first gets all current states.
//
// Watch returns nil after an event of the type "end". Otherwise it returns the error of
// handle, of ctx or of the server, or ErrUnreachable if the connection is lost. It does not
// reconnect: to continue, call it again with the ID of the last event.
func (c *Client) Watch(ctx context.Context, from string, f WatchFilter, handle func(Event) error) error {
	q := url.Values{}
	if from != "" {
		q.Set("from", from)
	}
	if len(f.Kinds) > 0 {
		q.Set("kind", strings.Join(f.Kinds, ","))
	}
	if f.App != "" {
		q.Set("app", f.App)
	}
	callerCtx := ctx
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(clientTimeout, func() {
		cancel(remoteError{ErrUnreachable, fmt.Sprintf("the POP at %s sends no data on its event stream: is it running, and can this machine reach it?", c.Addr())})
	})
	defer timer.Stop()
	streamError := func(err error) error {
		switch cause := context.Cause(ctx); {
		case callerCtx.Err() != nil:
			return callerCtx.Err()
		case errors.Is(cause, ErrUnreachable):
			return cause
		}
		return c.requestError(callerCtx, err)
	}

	req, err := c.request(ctx, http.MethodGet, "/api/v1/watch", q, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept", "application/x-ndjson")
	resp, err := c.withTimeout(0).do(req)
	if err != nil {
		return streamError(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		body, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
		if err != nil {
			return streamError(err)
		}
		return c.responseError(resp.StatusCode, body)
	}
	lines := bufio.NewScanner(resp.Body)
	lines.Buffer(nil, maxEventBytes)
	for timer.Reset(watchTimeout); lines.Scan(); timer.Reset(watchTimeout) {
		var e Event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil || e.Type == "" {
			return fmt.Errorf("the response of %s is not an event stream of edgeproxy's admin API: is this the POP's api_addr?", c.Addr())
		}
		if err := handle(e); err != nil || e.Type == "end" {
			return err
		}
	}
	if err := lines.Err(); err != nil {
		return streamError(err)
	}
	return streamError(io.ErrUnexpectedEOF)
}
