package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/events"
)

// deadlineRecorder is a ResponseRecorder that also records deadlines.
type deadlineRecorder struct {
	*httptest.ResponseRecorder
	writeTimeouts  []time.Duration // relative to the time of the call
	noReadDeadline bool            // the read deadline was removed
}

func (w *deadlineRecorder) SetWriteDeadline(t time.Time) error {
	w.writeTimeouts = append(w.writeTimeouts, time.Until(t))
	return nil
}

func (w *deadlineRecorder) SetReadDeadline(t time.Time) error {
	w.noReadDeadline = t.IsZero()
	return nil
}

// warn gives the feed one warning about each app.
func warn(feed *events.Feed, apps ...string) {
	var all []api.AppWarning
	for _, app := range apps {
		all = append(all, api.AppWarning{App: app, Subject: app})
	}
	feed.SetWarnings(all, time.Now())
}

// Without changes a stream contains heartbeats. Each write has a deadline of its own. When the
// server stops, the stream ends with an event.
func TestWatchHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(ServerConfig{}, nil)
		w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
		r := httptest.NewRequest("GET", "/api/v1/watch?kind=backend,warning&kind=member&app=shop&from=now", nil)
		done := make(chan struct{})
		go func() { defer close(done); s.watch(w, r) }()
		synctest.Wait()
		w.Body.Reset()
		w.writeTimeouts = nil
		warn(s.running.Parts.Feed, "shop", "other")
		time.Sleep(2*api.WatchHeartbeatInterval + time.Second)
		s.stop()
		<-done
		var types []string
		for line := range strings.Lines(w.Body.String()) {
			var e api.Event
			if err := json.Unmarshal([]byte(line), &e); err != nil || !strings.HasPrefix(e.ID, "sa/1/") {
				t.Errorf("line %q: %v", line, err)
			}
			types = append(types, e.Type)
		}
		if want := []string{"change", "heartbeat", "heartbeat", "end"}; !slices.Equal(types, want) {
			t.Errorf("events %q, want %q", types, want)
		}
		if want := []time.Duration{watchWriteTimeout, watchWriteTimeout, watchWriteTimeout, endWriteTimeout}; !slices.Equal(w.writeTimeouts, want) || !w.noReadDeadline {
			t.Errorf("write deadlines %v, want %v; no read deadline: %v, want true", w.writeTimeouts, want, w.noReadDeadline)
		}
		for range 100 { // the limit, so the stream above must be closed
			if _, err := s.running.Parts.Feed.Watch("now", api.WatchFilter{}); err != nil {
				t.Fatal(err)
			}
		}
		refused := httptest.NewRecorder()
		s.watch(refused, r)
		if refused.Code != http.StatusServiceUnavailable || !strings.Contains(refused.Body.String(), "limit of 100 watchers") {
			t.Errorf("too many watchers: %d %s", refused.Code, refused.Body)
		}
	})
}

func TestClientWatch(t *testing.T) {
	s := newTestServer(ServerConfig{}, nil)
	warn(s.running.Parts.Feed, "x y", "other")
	c := dialServer(t, serve(t, s), "")
	ignore := func(api.Event) error { return nil }
	if err := c.Watch(t.Context(), "bad", api.WatchFilter{}, ignore); !errors.As(err, new(*mesh.FieldError)) {
		t.Errorf("invalid ID: %v", err)
	}
	handleErr := errors.New("enough")
	if err := c.Watch(t.Context(), "", api.WatchFilter{}, func(api.Event) error { return handleErr }); !errors.Is(err, handleErr) {
		t.Errorf("error of handle: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	if err := c.Watch(ctx, "", api.WatchFilter{}, func(api.Event) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled context: %v", err)
	}

	var got []string
	err := c.Watch(t.Context(), "sa/0/1", api.WatchFilter{Kinds: []string{"warning", "member"}, App: "x y"}, func(e api.Event) error {
		got = append(got, e.Type+e.Key)
		s.running.Parts.Feed.End("drains")
		return nil
	})
	if want := []string{"reset", "change//x y", "ready", "end"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	if err := c.Watch(t.Context(), "", api.WatchFilter{}, ignore); !errors.Is(err, api.ErrUnavailable) || !strings.HasPrefix(err.Error(), "drains") {
		t.Errorf("after the end: %v", err)
	}
}
