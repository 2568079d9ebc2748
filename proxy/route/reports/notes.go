package reports

import (
	"maps"
	"slices"
	"sync"
)

// Note is a short text about an app or a backend that a POP repeats in each of its reports. The text of a peer's note is not validated.
// Its JSON passes between processes of different versions.
type Note struct {
	App  string `json:"app,omitempty"`
	Text string `json:"text,omitempty"`
}

// Notes are the notes of one POP, by topic, in any order. Reports share them, so they are replaced and never changed.
type Notes map[string][]Note

// Limits of a Note. Peers reject longer ones.
const (
	MaxNoteApp  = 250 // bytes
	maxNoteText = 248 // bytes, together with the topic
)

// OwnNotes holds the notes for the next report of this POP. The zero value has none. It is safe for concurrent use.
type OwnNotes struct {
	mu      sync.Mutex
	current Notes
}

// Get returns the notes on all topics.
func (o *OwnNotes) Get() Notes {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.current
}

// Set replaces the notes on a topic, which is one word. It shortens texts that are too long.
func (o *OwnNotes) Set(topic string, notes []Note) {
	clip := func(s string, bytes int) string { return s[:min(len(s), max(bytes, 0))] }
	clipped := make([]Note, len(notes))
	for i, n := range notes {
		clipped[i] = Note{clip(n.App, MaxNoteApp), clip(n.Text, maxNoteText-len(topic))}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if slices.Equal(o.current[topic], clipped) {
		return
	}
	next := Notes{}
	maps.Copy(next, o.current)
	next[topic] = clipped
	if len(clipped) == 0 {
		delete(next, topic)
	}
	o.current = next
}
