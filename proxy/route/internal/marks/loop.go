package marks

import (
	"net/netip"
	"sync"
	"sync/atomic"
	"time"
)

// A backend can be a forwarder that leads back to this POP, such as the published port of a
// container. Every connection with it then brings the next one, until the POP has none left
// for other clients. Two signs tell it from a busy backend: it sends nothing on any of these
// connections, and their clients have one address, the forwarder's. A backend that shows both
// is a possible loop, and gets only a part of the POP's connections.
//
// A burst of slow requests through a load balancer shows both signs, too. So a backend that has
// answered before becomes a possible loop only when the POP is nearly full. If it has turned into
// a loop, it gets that far once: it stays a possible loop until it answers again.
//
// A server that only receives, such as a log server, cannot clear itself by answering. But a loop
// reaches the limit again with each client. So the mark of a backend that has never answered expires.

// loopExpiry is the time after its last refused client for which a backend that has never answered stays a possible loop.
const loopExpiry = 30 * time.Second

// burstFactor times the limit of a possible loop is the maximum of silent connections in a burst.
const burstFactor = 9

// LoopSigns holds the signs that a backend is a loop. They count once many connections are silent. It is safe for concurrent use.
type LoopSigns struct {
	silent       atomic.Int64 // connections on which the backend has sent nothing yet
	hasAnswered  atomic.Bool  // the backend has sent something on an earlier connection
	manySilent   atomic.Bool  // there were many silent connections, and the backend has sent nothing since
	possibleLoop atomic.Bool  // the backend is a possible loop; reset when it sends something, or by loopExpiry
	reported     atomic.Bool  // by TakeNewMark
	lastRefused  atomic.Int64 // when the limit last kept a client away, in Unix nanoseconds

	mu     sync.Mutex
	client netip.Addr // address of most clients, by the Boyer-Moore majority vote
	lead   int64      // counter of that vote, at most the limit
}

// IsPossibleLoop reports whether the backend has the mark, and removes one that has expired.
func (s *LoopSigns) IsPossibleLoop(now time.Time) bool {
	if !s.possibleLoop.Load() {
		return false
	}
	if s.hasAnswered.Load() || now.Sub(time.Unix(0, s.lastRefused.Load())) < loopExpiry {
		return true
	}
	s.reset()
	return false
}

// MayFlood reports whether the backend is a possible loop, or has not answered since its mark expired.
func (s *LoopSigns) MayFlood() bool {
	wasMarked := s.lastRefused.Load() != 0 && !s.hasAnswered.Load()
	return wasMarked || s.possibleLoop.Load()
}

func (s *LoopSigns) reset() {
	s.manySilent.Store(false)
	s.possibleLoop.Store(false)
	s.reported.Store(false)
}

// Connected counts a connection on which the backend has sent nothing yet.
func (s *LoopSigns) Connected() { s.silent.Add(1) }

// Answered follows Connected, when the backend sends its first byte or the connection ends without one.
func (s *LoopSigns) Answered(sent bool) {
	s.silent.Add(-1)
	if sent && !s.hasAnswered.Load() {
		s.hasAnswered.Store(true)
	}
	if sent && s.manySilent.Load() {
		s.reset()
	}
}

// Silent returns the number of connections on which the backend has sent nothing yet.
func (s *LoopSigns) Silent() int64 { return s.silent.Load() }

// HasManySilent reports whether new clients have to be counted. limit is that of a possible loop, or 0 if there is none.
func (s *LoopSigns) HasManySilent(limit int64) bool { return limit > 0 && s.silent.Load() >= limit/2 }

// Count counts a client that is about to be sent to the backend. It reports whether the backend has reached the limit with both signs.
func (s *LoopSigns) Count(client netip.Addr, limit int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.manySilent.Swap(true) {
		s.lead = 0
	}
	switch {
	case client == s.client:
		s.lead = min(s.lead+1, limit)
	case s.lead > 0:
		s.lead--
	default:
		s.client, s.lead = client, 1
	}
	return s.silent.Load() >= limit && s.lead >= limit/4
}

// MayBeBurst reports whether the silent connections beyond the limit can be a burst of slow requests.
func (s *LoopSigns) MayBeBurst(limit int64) bool {
	return s.hasAnswered.Load() && !s.possibleLoop.Load() && s.silent.Load() < burstFactor*limit
}

// Mark records that the backend is a possible loop, and that its limit has kept a client away.
func (s *LoopSigns) Mark(now time.Time) {
	s.lastRefused.Store(now.UnixNano())
	s.possibleLoop.Store(true)
}

// TakeNewMark reports whether the backend has become a possible loop since the last call.
func (s *LoopSigns) TakeNewMark() bool { return s.possibleLoop.Load() && !s.reported.Swap(true) }

// Source returns the address from which the connections of a possible loop come back. It returns false without the mark.
func (s *LoopSigns) Source() (_ netip.Addr, isMarked bool) {
	if !s.possibleLoop.Load() {
		return netip.Addr{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.client, true
}
