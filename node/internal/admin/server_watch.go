package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/status/events"
)

const (
	watchWriteTimeout = 30 * time.Second // after which a client that does not read is disconnected
	watchBufferSize   = 64 << 10         // bytes of the socket's send buffer, small because there can be many clients
	endWriteTimeout   = time.Second      // for the last event; less than stopTimeout
)

// watch sends events, as lines of JSON or as server-sent events, until the client disconnects.
func (s *Server) watch(w http.ResponseWriter, r *http.Request) {
	if rejectCrossSite(w, r) {
		return
	}
	sse := strings.Contains(r.Header.Get("Accept"), "text/event-stream")
	from, filter, err := parseWatchQuery(r, sse)
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	stream, err := s.running.Parts.Feed.Watch(from, filter)
	if err != nil {
		s.respond(w, 0, nil, err)
		return
	}
	defer stream.Close()
	if conn, ok := r.Context().Value(connKey{}).(interface{ SetWriteBuffer(int) error }); ok {
		_ = conn.SetWriteBuffer(watchBufferSize) // if it fails, the stream only needs more memory
	}
	out := eventWriter{w: w, controller: http.NewResponseController(w), sse: sse}
	w.Header().Set("Content-Type", "application/x-ndjson")
	if sse {
		w.Header().Set("Content-Type", "text/event-stream")
	}
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx delays events
	w.WriteHeader(http.StatusOK)
	if r.Method == http.MethodHead {
		return
	}
	// The response has begun, so an error can only end it. Usually the client has disconnected.
	if err := s.stream(r.Context(), stream, out); err != nil {
		s.log.Debug().Err(err).Msg("client disconnected from the admin API's event stream (watch)")
	}
}

// parseWatchQuery returns the parameters of a watch request. With sse (server-sent events), the
// header Last-Event-ID of a browser that reconnects takes precedence over the parameter from.
func parseWatchQuery(r *http.Request, sse bool) (from string, f api.WatchFilter, err error) {
	query, err := parseParameters(r, "from", "kind", "app")
	if err != nil {
		return "", f, err
	}
	from, f.App = query.Get("from"), query.Get("app")
	for _, v := range query["kind"] {
		f.Kinds = append(f.Kinds, strings.Split(v, ",")...)
	}
	if last := r.Header.Get("Last-Event-ID"); sse && last != "" {
		from = last
	}
	return from, f, nil
}

// stream copies events to out until the client disconnects, the stream ends, the token is revoked
// or the server stops. If there are no events for WatchHeartbeatInterval, it sends a heartbeat.
func (s *Server) stream(ctx context.Context, stream *events.Stream, out eventWriter) error {
	// The deadlines of the HTTP server are too short for a stream.
	if err := out.controller.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	if err := out.begin(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.stopping, cancel)()
	revoked, _ := ctx.Value(revokedKey{}).(func() bool)
	for {
		nextCtx, cancelNext := context.WithTimeout(ctx, api.WatchHeartbeatInterval)
		next, err := stream.Next(nextCtx)
		cancelNext()
		switch {
		case err != nil && s.stopping.Err() != nil:
			return out.write(endWriteTimeout, api.Event{ID: stream.At(), Type: "end", Reason: "this POP's API is shutting down"})
		case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
			next = []api.Event{{ID: stream.At(), Type: "heartbeat"}}
		case err != nil:
			return err
		}
		if revoked != nil && revoked() {
			return out.write(endWriteTimeout, api.Event{ID: stream.At(), Type: "end", Reason: "the token was revoked or has expired"})
		}
		for i := range next {
			hideEventPaths(ctx, &next[i])
		}
		timeout := watchWriteTimeout
		ended := slices.ContainsFunc(next, func(e api.Event) bool { return e.Type == "end" })
		if ended {
			timeout = endWriteTimeout
		}
		if err := out.write(timeout, next...); err != nil || ended {
			return err
		}
	}
}

// eventWriter writes events to a response.
type eventWriter struct {
	w          io.Writer
	controller *http.ResponseController
	sse        bool // as server-sent events; false: as lines of JSON
}

// begin sends the headers. With server-sent events it also tells the browser to reconnect after
// one second.
func (e eventWriter) begin() error {
	if e.sse {
		if _, err := io.WriteString(e.w, "retry: 1000\n\n"); err != nil {
			return err
		}
	}
	return e.controller.Flush()
}

// write sends events to the client, which has the given time to receive them.
func (e eventWriter) write(timeout time.Duration, events ...api.Event) error {
	var text []byte
	for _, event := range events {
		body, err := json.Marshal(event)
		if err != nil {
			return err
		}
		if e.sse {
			text = fmt.Appendf(text, "id: %s\nevent: %s\ndata: %s\n\n", removeLineBreaks(event.ID), event.Type, body)
		} else {
			text = append(append(text, body...), '\n')
		}
	}
	if err := e.controller.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if _, err := e.w.Write(text); err != nil {
		return err
	}
	return e.controller.Flush()
}

// removeLineBreaks returns s without line breaks. An event ID contains the name of a POP, which can
// have any characters. After a line break, a browser would read the rest as another field.
func removeLineBreaks(s string) string { return strings.NewReplacer("\n", "", "\r", "").Replace(s) }

// rejectCrossSite reports whether a web page of another site has caused the request, and then
// responds with an error. The page could not read the response, but the request would cost this POP
// resources.
func rejectCrossSite(w http.ResponseWriter, r *http.Request) bool {
	site := r.Header.Get("Sec-Fetch-Site")
	if site == "" || site == "same-origin" || site == "none" {
		return false
	}
	writeError(w, http.StatusForbidden, "", "cross-site request from a browser refused")
	return true
}

// connKey is the context key for the connection of a request.
type connKey struct{}

// withConn returns ctx with the connection c.
func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}
