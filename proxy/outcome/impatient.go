package outcome

import (
	"sync/atomic"
	"time"
)

// Services call each other with deadlines below minLeft. One such wait says nothing, because browsers cancel requests
// as quickly. But a backend whose clients all leave without a response is probably frozen.

const (
	minBrief     = minLeft / 10 // a shorter wait never counts
	minAbandoned = 5            // requests in a row, over at least minWait
)

// abandoned has the requests in a row whose clients have left one backend without a response. Two clients that leave at
// the same moment can be miscounted, which delays or advances a verdict by one request.
type abandoned struct {
	count atomic.Int32
	since atomic.Int64  // unix ns, when the first of them came
	kind  atomic.Uint32 // that all of them have, or 0
}

func (a *abandoned) add(w Wait) {
	if a.count.Add(1) == 1 {
		a.since.Store(w.Began.UnixNano())
		a.kind.Store(uint32(w.Kind))
	} else if a.kind.Load() != uint32(w.Kind) {
		a.kind.Store(0)
	}
}

func (a *abandoned) reset() {
	if a.count.Load() > 0 {
		a.count.Store(0)
	}
}

// IsOneOfManyAbandoned reports whether all requests have left the backend without a response, for a while and up to this one.
func (w Wait) IsOneOfManyAbandoned() bool {
	if w.Backend == nil {
		return false
	}
	a := &w.Backend.abandoned
	return a.count.Load() >= minAbandoned && time.Duration(w.Began.UnixNano()-a.since.Load()) >= minWait
}

// LeftWithoutResponse is Left for a request that has reached w.Backend, and has got no header. If all requests there end
// so, brief waits are failures too, unless they are of one kind: that may be the poll of an empty queue.
func (c *Counter) LeftWithoutResponse(w Wait) Outcome {
	o := c.Left(w)
	if w.Length < minBrief || !c.Judges(w) {
		return o
	}
	a := &w.Backend.abandoned
	a.add(w) // also if the kind has had a slow response, which must not hide a frozen backend from a comparison
	if hasSeveralKinds := a.kind.Load() == 0; hasSeveralKinds && w.IsOneOfManyAbandoned() {
		return c.judge(w, minBrief)
	}
	return o
}
