package mux

import (
	"errors"
	"sync"
	"sync/atomic"
)

// maxMemory is the limit for all links together: their connections, their streams, and the data that
// waits in either direction. It counts what has arrived, so it does not depend on the peer's honesty.
//
//	up to 1/4   may be promised to peers by windows that have grown
//	above 1/2   windows shrink
//	above 7/8   new streams and connections are refused
//	above all   the stream with the most data is reset, in the link that holds most
const maxMemory = 1 << 30

const (
	streamCost  = 16 << 10  // bytes for a stream with its goroutines
	connCost    = 256 << 10 // bytes for a connection with the buffers of TLS, readFrames and writeFrames
	controlCost = 2         // bytes for each byte in linkConn.control, which has room to grow
)

var errMemory = errors.New("the links to other POPs have reached their memory limit")

// memory counts the bytes that all links hold.
type memory struct {
	limit   int64
	used    atomic.Int64
	windows atomic.Int64 // sum of the receive windows, without initialWindow of each

	freeing sync.Mutex // held by enforceMemoryLimit, so that one excess resets one stream
}

func (m *memory) isScarce() bool { return m.used.Load() > m.limit/2 }
func (m *memory) isFull() bool   { return m.used.Load() > m.limit/8*7 }

// allowsWindow reports whether a window may grow to size. None gets more than an eighth of what is
// left, so that a few stalled clients cannot take all.
func (m *memory) allowsWindow(size int) bool {
	return size <= initialWindow || int64(size) <= (m.limit/4-m.windows.Load())/8
}

func (l *link) chargeLocked(bytes int) {
	l.memory += bytes
	l.mux.memory.used.Add(int64(bytes))
}

func (s *stream) chargeLocked(bytes int) {
	s.memory += bytes
	s.link.chargeLocked(bytes)
}

// charge counts a buffer that is held for the link's streams, or with negative bytes its end.
func (l *link) charge(bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.chargeLocked(bytes)
}

// enforceMemoryLimit frees memory until the limit holds. The caller must hold no lock.
func (t *Mux) enforceMemoryLimit() {
	m := &t.memory
	if m.used.Load() <= m.limit {
		return
	}
	m.freeing.Lock()
	defer m.freeing.Unlock()
	for m.used.Load() > m.limit {
		var largest *link
		most := 0
		for _, l := range t.allLinks() {
			l.mu.Lock()
			if l.err == nil && l.memory > most {
				largest, most = l, l.memory
			}
			l.mu.Unlock()
		}
		if largest == nil {
			return
		}
		t.sampledLog.Warn().Str("peer", largest.peer.name).Msg("this POP resets a client connection or closes a link: " + errMemory.Error())
		largest.freeMemory()
	}
}

// freeMemory resets the stream with the most data. If none has much, it ends the link.
func (l *link) freeMemory() {
	l.mu.Lock()
	defer l.mu.Unlock()
	var largest *stream
	most := 0
	for _, s := range l.streams {
		if s.memory > most {
			largest, most = s, s.memory
		}
	}
	if most < maxPiece/4 {
		l.endLocked(errMemory)
		return
	}
	largest.abortLocked(errMemory)
}
