package mux

import (
	"errors"
	"time"
)

const (
	minWindow = 32 << 10 // bytes, while memory is scarce
	maxWindow = 16 << 20
)

// receiveWindow is the number of bytes that a stream may have between the peer's writer and its own
// reader. size is the sum of credit, the bytes that wait for the reader, and consumed.
type receiveWindow struct {
	size       int
	credit     int // bytes that may still arrive
	consumed   int // bytes that were read, and not granted to the peer again
	grantedAt  time.Time
	readsAhead bool // it also grows without a reader
}

// grantLocked notes that n bytes were read. After a quarter of the window it lets the peer send
// more. The window grows until it lasts four round trips, and shrinks if the reader falls behind.
func (s *stream) grantLocked(n int) {
	in, memory := &s.in, &s.link.mux.memory
	if in.consumed += n; in.consumed < in.size/4 || in.complete {
		return
	}
	now := time.Now()
	switch {
	case memory.isScarce():
		s.shrinkWindowLocked(minWindow)
	case in.readyBytes > in.size/2:
		s.shrinkWindowLocked(initialWindow)
	case now.Sub(in.grantedAt) < max(s.link.activity.rtt, time.Millisecond) || in.size < initialWindow:
		if size := min(2*in.size, maxWindow); memory.allowsWindow(size) {
			in.consumed += size - in.size
			s.resizeWindowLocked(size)
		}
	}
	if in.consumed > 0 {
		s.link.sendLocked(s.link.main, header{kind: typeWindow, stream: s.id, value: uint32(in.consumed)})
	}
	in.credit, in.consumed, in.grantedAt = in.credit+in.consumed, 0, now
}

// setReadAhead says whether the peer may go on sending while nothing is read, so that its half-close can arrive.
func (s *stream) setReadAhead(on bool) {
	s.link.mu.Lock()
	defer s.link.mu.Unlock()
	s.in.readsAhead = on
	s.readAheadLocked()
}

// readAheadLocked doubles a full window that reads ahead, if there is memory for that.
func (s *stream) readAheadLocked() {
	in, memory := &s.in, &s.link.mux.memory
	if !in.readsAhead || in.credit > 0 || in.err != nil {
		return
	}
	size := 2 * in.size
	if size > maxWindow || memory.isScarce() || !memory.allowsWindow(size) {
		return
	}
	in.credit = size - in.size
	s.resizeWindowLocked(size)
	s.link.sendLocked(s.link.main, header{kind: typeWindow, stream: s.id, value: uint32(in.credit)})
}

// shrinkWindowLocked shrinks the window towards size, by the bytes that are not granted again yet.
func (s *stream) shrinkWindowLocked(size int) {
	cut := min(s.in.consumed, max(s.in.size-size, 0))
	s.in.consumed -= cut
	s.resizeWindowLocked(s.in.size - cut)
}

func (s *stream) resizeWindowLocked(size int) {
	s.link.mux.memory.windows.Add(int64(max(size, initialWindow) - max(s.in.size, initialWindow)))
	s.in.size = size
}

// updateWindowLocked handles a frame of typeWindow.
func (s *stream) updateWindowLocked(h header) error {
	switch {
	case h.flags&flagReturn == 0:
		s.out.window += int64(h.value)
		s.out.changed.Broadcast()
	case int64(h.value) > int64(s.in.credit):
		return errors.New("the other POP broke the link protocol: it sent an invalid flow control message")
	case s.in.err == nil:
		s.in.credit -= int(h.value)
		s.resizeWindowLocked(s.in.size - int(h.value))
		s.shrinkWindowLocked(initialWindow)
	}
	return nil
}

// returnWindowLocked gives the peer back what the send window has grown by, if nothing was written
// since the last call.
func (s *stream) returnWindowLocked() {
	out := &s.out
	if spare := min(out.window-initialWindow, maxWindow); spare > 0 && !out.wrote && !s.broken {
		out.window -= spare
		s.link.sendLocked(s.link.main, header{kind: typeWindow, flags: flagReturn, stream: s.id, value: uint32(spare)})
	}
	out.wrote = false
}
