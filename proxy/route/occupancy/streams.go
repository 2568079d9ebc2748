package occupancy

import (
	"fmt"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// Streams counts the open streams of one backend. Its JSON passes between processes of different versions.
type Streams struct {
	Held int64 `json:"held,omitempty"` // they are among its connections, so each holds a slot
	Free int64 `json:"free,omitempty"` // they have released their slots, but count for balancing and for a drain
}

// Plus returns the sum of two counts.
func (s Streams) Plus(t Streams) Streams { return Streams{s.Held + t.Held, s.Free + t.Free} }

// Minus returns the change from t to s.
func (s Streams) Minus(t Streams) Streams { return Streams{s.Held - t.Held, s.Free - t.Free} }

// IsZero reports whether both counts are 0.
func (s Streams) IsZero() bool { return s == Streams{} }

// StreamSum describes the working backends of a service, with the streams of all POPs.
type StreamSum struct {
	Slots   int64 // their hard limits; 0 if one of them has none
	Streams int64 // slots that streams hold
	Blocked bool  // streams hold all slots of one backend, so its clients with affinity wait
}

// BlamesStreams reports whether streams hold three quarters of the slots, or a quarter while requests wait.
func (s StreamSum) BlamesStreams(requestsWait bool) bool {
	quarters := int64(3)
	if requestsWait || s.Blocked {
		quarters = 1
	}
	return s.Slots > 0 && 4*s.Streams >= quarters*s.Slots
}

// StreamCounter holds Streams. It is safe for concurrent use.
type StreamCounter struct{ held, free atomic.Int64 }

// Load returns the counts.
func (c *StreamCounter) Load() Streams { return Streams{Held: c.held.Load(), Free: c.free.Load()} }

// Add adds a change to the counts.
func (c *StreamCounter) Add(delta Streams) {
	c.held.Add(delta.Held)
	c.free.Add(delta.Free)
}

// Text returns the form of the counts in a report.
func (s Streams) Text() string { return fmt.Sprint(s.Held, s.Free) }

// ParseStreams is the reverse of Text. It returns false if the text is invalid.
func ParseStreams(text string) (s Streams, isValid bool) {
	_, err := fmt.Sscan(text, &s.Held, &s.Free)
	return s, err == nil && min(s.Held, s.Free) >= 0 && max(s.Held, s.Free) <= reports.MaxConnections
}
