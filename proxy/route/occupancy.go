package route

// This file counts the WebSockets and event streams at backends that have a hard limit, and judges whether
// they leave too few slots for other requests. It also describes crowded backends. Each Slot keeps its counts.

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
