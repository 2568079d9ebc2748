package events

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/feed"
)

const (
	// maxWatchers limits the cost: each watcher needs a socket buffer and a goroutine.
	maxWatchers = 100
	// maxEventsPerRead is the maximum number of events that are written together.
	maxEventsPerRead = 64
)

// Watch returns a stream that continues after the event with the ID from. If from is "now", the stream has only new
// changes. If it is empty or too old, the stream starts with all current states. The error is a *mesh.FieldError, or
// wraps api.ErrUnavailable.
func (f *Feed) Watch(from string, wanted api.WatchFilter) (*Stream, error) {
	filter := feed.Filter{App: wanted.App}
	for _, kind := range wanted.Kinds {
		if !slices.Contains(feed.Kinds, feed.Kind(kind)) {
			return nil, &mesh.FieldError{Field: "kind", Message: fmt.Sprintf("%q is not a kind of event; use backend, service, health, member (for POPs) or warning", kind)}
		}
		filter.Kinds = append(filter.Kinds, feed.Kind(kind))
	}
	var id *feed.ID
	if from != "" && from != "now" {
		parsed, err := feed.ParseID(from)
		if err != nil {
			return nil, &mesh.FieldError{Field: "from", Message: err.Error()}
		}
		id = &parsed
	}
	if err := f.refuse(); err != nil {
		return nil, err
	}
	f.fillLog()
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.refuseLocked(); err != nil { // it may have changed meanwhile
		return nil, err
	}
	s := &Stream{source: f}
	if from == "now" {
		s.reader = f.log.OpenNow(filter)
	} else {
		s.reader = f.log.Open(id, filter)
	}
	return s, nil
}

// refuse returns an error if no further watcher can be served.
func (f *Feed) refuse() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.refuseLocked()
}

func (f *Feed) refuseLocked() error {
	if f.endReason != "" {
		return api.Unavailable(f.endReason + ": watch another POP, or try again later")
	}
	if f.log.Readers() >= maxWatchers {
		return api.Unavailable(fmt.Sprintf("this POP has reached its limit of %d watchers: stop a watcher, or watch another POP", maxWatchers))
	}
	return nil
}

// Stream is one watcher's position in the log. Only one goroutine can use it, and must close it.
type Stream struct {
	source *Feed
	reader *feed.Reader
	ended  bool
}

// Next waits for events. If ctx ends before there are any, it returns the error of ctx. An event of the type "end" is the last.
func (s *Stream) Next(ctx context.Context) ([]api.Event, error) {
	if s.ended {
		return nil, io.EOF
	}
	for {
		s.source.mu.Lock()
		events, endReason, changed := s.source.log.Next(s.reader, maxEventsPerRead), s.source.endReason, s.source.changed
		at := s.source.log.At(s.reader).String()
		s.source.mu.Unlock()
		if len(events) > 0 {
			return views(events), nil
		}
		if endReason != "" {
			s.ended = true
			return []api.Event{{ID: at, Type: "end", Reason: endReason}}, nil
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-changed:
		}
	}
}

func views(events []feed.Event) []api.Event {
	out := make([]api.Event, len(events))
	for i, e := range events {
		out[i] = api.Event{ID: e.ID.String(), Type: string(e.Type), Kind: string(e.Kind), Key: e.Name, State: e.State, Missed: e.Missed, Reason: e.Reason}
	}
	return out
}

// At returns the ID from which a later stream can continue.
func (s *Stream) At() string {
	s.source.mu.Lock()
	defer s.source.mu.Unlock()
	return s.source.log.At(s.reader).String()
}

// Close ends the stream.
func (s *Stream) Close() {
	s.source.mu.Lock()
	defer s.source.mu.Unlock()
	s.source.log.Close(s.reader)
}
