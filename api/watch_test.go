package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// fakeStream returns its events once, and then none. It is also the Watches that opens it.
type fakeStream struct {
	mu     sync.Mutex
	from   string
	filter WatchFilter
	events []Event
	closed bool
}

func (s *fakeStream) Watch(from string, f WatchFilter) (Stream, error) {
	switch from {
	case "bad":
		return nil, &mesh.FieldError{Field: "from", Message: "is no id"}
	case "full":
		return nil, Unavailable("100 watchers are here already")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.from, s.filter = from, f
	return s, nil
}

func (s *fakeStream) Next(ctx context.Context) ([]Event, error) {
	if events := s.setEvents(nil); len(events) > 0 {
		return events, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

// setEvents sets the events for the next call of Next, and returns those set before.
func (s *fakeStream) setEvents(events []Event) (before []Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before, s.events = s.events, events
	return before
}

// lastRequest returns the arguments of the last Watch, and whether its stream is closed.
func (s *fakeStream) lastRequest() (from string, f WatchFilter, closed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.from, s.filter, s.closed
}

func (s *fakeStream) At() string { return "sa/1/7" }

func (s *fakeStream) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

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

// Without changes a stream contains heartbeats. Each write has a deadline of its own. When the
// server stops, the stream ends with an event.
func TestWatchHeartbeat(t *testing.T) {
	testkit.InVirtualTime(t, func(t *testing.T) {
		feed := &fakeStream{events: []Event{{ID: "sa/1/7", Type: "change", Kind: "backend", Key: "a", State: json.RawMessage(`{"id":"a"}`)}}}
		s := New(Config{Watches: feed, Metrics: http.NotFoundHandler()}, &fakePOP{}, zerolog.Nop())
		w := &deadlineRecorder{ResponseRecorder: httptest.NewRecorder()}
		r := httptest.NewRequest("GET", "/api/v1/watch?kind=backend,health&kind=member&app=shop&from=sa/1/6", nil)
		done := make(chan struct{})
		go func() { defer close(done); s.watch(w, r) }()
		time.Sleep(2*watchHeartbeatInterval + time.Second)
		s.stop()
		<-done
		var types []string
		for line := range strings.Lines(w.Body.String()) {
			var e Event
			if err := json.Unmarshal([]byte(line), &e); err != nil || e.ID != "sa/1/7" {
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
		if from, f, closed := feed.lastRequest(); from != "sa/1/6" || !slices.Equal(f.Kinds, []string{"backend", "health", "member"}) || f.App != "shop" || !closed {
			t.Errorf("asked for %q, %+v, closed %v", from, f, closed)
		}
	})
}

func TestClientWatch(t *testing.T) {
	all := []Event{{ID: "a/1/0", Type: "reset", Reason: "why"}, {ID: "a/1/2", Type: "change", Kind: "backend", Key: "x", State: json.RawMessage(`{"weight":1}`)},
		{ID: "a/1/2", Type: "ready"}, {ID: "a/1/9", Type: "lag", Missed: 3}, {ID: "a/1/9", Type: "end", Reason: "drains"}}
	feed := &fakeStream{events: all}
	c := dialTest(t, startAPI(t, Config{Watches: feed}, &fakePOP{}), "")
	var got []Event
	err := c.Watch(t.Context(), "a/1/1", WatchFilter{Kinds: []string{"backend", "member"}, App: "x y"}, func(e Event) error { got = append(got, e); return nil })
	if err != nil || fmt.Sprintf("%+v", got) != fmt.Sprintf("%+v", all) {
		t.Errorf("got %+v, %v, want %+v", got, err, all)
	}
	if from, f, _ := feed.lastRequest(); from != "a/1/1" || len(f.Kinds) != 2 || f.App != "x y" {
		t.Errorf("asked for %q, %+v", from, f)
	}
	ignore := func(Event) error { return nil }
	if err := c.Watch(t.Context(), "full", WatchFilter{}, ignore); !errors.Is(err, ErrUnavailable) || err.Error() != "100 watchers are here already" {
		t.Errorf("too many watchers: %v", err)
	}
	if err := c.Watch(t.Context(), "bad", WatchFilter{}, ignore); !errors.As(err, new(*mesh.FieldError)) {
		t.Errorf("invalid ID: %v", err)
	}
	feed.setEvents(all[:2])
	handleErr := errors.New("enough")
	if err := c.Watch(t.Context(), "", WatchFilter{}, func(Event) error { return handleErr }); !errors.Is(err, handleErr) {
		t.Errorf("error of handle: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	feed.setEvents(all[:2])
	if err := c.Watch(ctx, "", WatchFilter{}, func(Event) error { cancel(); return nil }); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled context: %v", err)
	}
}

// Watch returns an error if the response is not a stream of events, or if the stream ends without
// the event "end".
func TestClientWatchBroken(t *testing.T) {
	for body, want := range map[string]error{
		`{"id":"a/1/1","type":"ready"}` + "\n": ErrUnreachable, `{"id":`: nil, "<html>\n": nil, "{}\n": nil, "": ErrUnreachable,
	} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) }))
		c := dialTest(t, srv.Listener.Addr().String(), "")
		err := c.Watch(t.Context(), "", WatchFilter{}, func(Event) error { return nil })
		if err == nil || want != nil && !errors.Is(err, want) {
			t.Errorf("%q: %v, want %v", body, err, want)
		}
		srv.Close()
	}
}

// Values returns what EncodeRows has encoded.
func TestEncodeRows(t *testing.T) {
	rows := [][]any{{nil, int64(9223372036854775807), 1.5, "a<b", []byte{0, 255}, []byte{}}, {int64(-1)}}
	text, err := EncodeRows(rows)
	if err != nil {
		t.Fatal(err)
	}
	decoded, err := QueryAnswer{Rows: text}.Values()
	if got, want := fmt.Sprint(decoded), "[[<nil> 9223372036854775807 1.5 a<b [0 255] []] [-1]]"; err != nil || got != want {
		t.Errorf("%s became %s, %v, want %s", text, got, err, want)
	}
	if text, err := EncodeRows(nil); err != nil || string(text) != "[]" {
		t.Errorf("no rows are %s, %v", text, err)
	}
}
