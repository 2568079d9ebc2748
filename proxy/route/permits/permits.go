// Package permits keeps hard limits while an old process of a POP still has clients after an upgrade.
//
// The old process exchanges no reports, so it owns no slot. It asks its successor for a permit for each client. The successor
// takes a slot as for a client of its own, and counts it until the old process reports that the connection has ended.
//
//	process.Retire(now)     // in the old process; it keeps its share until the first answer
//	backend.Miss()          // a client has found no permit
//	ask := process.Ask(backends, isGone, now)
//	process.Apply(answer, backends, now)
//	backend.Take()          // for one connection
//
//	backend.Owe(now)        // in the successor, if it has no slot for an ask; its own clients then wait behind the older ones
//
// If no successor answers, the old process goes on alone, with one slot more than it has connections.
//
// The package reads no clock and does no I/O.
package permits

import (
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

const (
	// MaxSilence is the time without an answer after which an old process goes on alone. It covers the next handover.
	MaxSilence = 5 * time.Second
	// keepTime is how long a permit waits for its client, which picks again every reports.UrgentEvery.
	keepTime = 3 * reports.UrgentEvery
	// fullTime is how long the answer "full" applies.
	fullTime = 2 * reports.UrgentEvery
	// oweTime covers the pause between two picks of the oldest request in a queue.
	oweTime = 6 * reports.UrgentEvery
	// maxBackends limits each map of an Ask, so that it fits into one datagram.
	maxBackends = 64
)

// Ask goes from an old process to its successor, together with its connection counts. Its JSON passes between processes of different versions.
type Ask struct {
	Seq    uint64           `json:"seq"`
	Ack    uint64           `json:"ack,omitempty"`    // Seq of the last answer; 0 while the process still uses its share
	Wanted map[string]int64 `json:"wanted,omitempty"` // by backend: picks that have found no permit since the last Ask
	Unused map[string]int64 `json:"unused,omitempty"` // by backend: permits that the process still has
}

// Answer is the answer to an Ask. Its JSON passes between processes of different versions.
type Answer struct {
	Seq     uint64           `json:"seq"`               // of the Ask
	Granted map[string]int64 `json:"granted,omitempty"` // by backend
	Full    []string         `json:"full,omitempty"`    // backends at which no further permit is likely soon
}

// Backend has the permits for one backend. The zero value has none. It is safe for concurrent use, and takes no lock.
type Backend struct {
	// In an old process.
	unused    atomic.Int64
	missed    atomic.Int64 // picks without a permit since the last Ask
	grantedAt atomic.Int64 // unix ns
	fullUntil atomic.Int64 // unix ns
	keptOpen  atomic.Int64 // connections when the successor was lost

	// In a successor.
	owedUntil atomic.Int64 // unix ns
}

// Unused returns the number of permits.
func (b *Backend) Unused() int64 { return b.unused.Load() }

// Take uses a permit, and returns false if there is none. Count the connection first, so that each Ask has at least one of the two.
func (b *Backend) Take() bool {
	for n := b.unused.Load(); n > 0; n = b.unused.Load() {
		if b.unused.CompareAndSwap(n, n-1) {
			return true
		}
	}
	return false
}

// Miss records that a client has found no permit.
func (b *Backend) Miss() { b.missed.Add(1) }

// Missed returns the number of calls of Miss since the last Ask.
func (b *Backend) Missed() int64 { return b.missed.Load() }

// IsFull reports whether the successor has just answered that the backend is full.
func (b *Backend) IsFull(now time.Time) bool { return now.UnixNano() < b.fullUntil.Load() }

// LoneCeiling returns the connections that an old process may have after it has lost its successor.
func (b *Backend) LoneCeiling() int64 { return b.keptOpen.Load() + 1 }

// Owe records that clients of an old process wait for the next free slot.
func (b *Backend) Owe(now time.Time) { b.owedUntil.Store(now.Add(oweTime).UnixNano()) }

// IsOwed reports whether the next free slot is for an old process.
func (b *Backend) IsOwed(now time.Time) bool {
	until := b.owedUntil.Load()
	if until == 0 {
		return false
	}
	left := time.Duration(until - now.UnixNano())
	return 0 < left && left <= 2*oweTime // it is more if the clock has been set back
}

// InUse is a backend at which an old process has connections, permits or waiting clients.
type InUse struct {
	ID      string
	Open    int64
	Permits *Backend
}

// Process is the state of an old process. The zero value is that of a process that has not retired. Retire, Ask and Apply
// must not run at the same time. The other methods are for picks, and take no lock.
type Process struct {
	isRetired atomic.Bool
	isAlone   atomic.Bool
	ack       atomic.Uint64
	due       chan struct{} // set before isRetired

	seq        uint64
	answeredAt time.Time
	kept       []InUse // those with a keptOpen
}

// Retire begins the wait for a successor.
func (p *Process) Retire(now time.Time) {
	p.due, p.answeredAt = make(chan struct{}, 1), now
	p.isRetired.Store(true)
}

// IsRetired reports whether Retire was called.
func (p *Process) IsRetired() bool { return p.isRetired.Load() }

// KeepsShare reports whether no successor has answered yet. The peers then still leave this process its share.
func (p *Process) KeepsShare() bool { return p.ack.Load() == 0 }

// IsAlone reports whether the successor is lost, so that Backend.LoneCeiling applies.
func (p *Process) IsAlone() bool { return p.isAlone.Load() }

// Wake asks for an early call of Ask. It never blocks.
func (p *Process) Wake() { loops.Wake(p.due) }

// Due returns a channel that has a value if Ask should be called early. It is for one receiver, after Retire.
func (p *Process) Due() <-chan struct{} { return p.due }

// Ask returns the next message, and gives up the permits that no client has taken. Read the connection counts after it.
// isGone is true if the successor is known to have ended.
func (p *Process) Ask(backends []InUse, isGone bool, now time.Time) Ask {
	if isLost := isGone || now.Sub(p.answeredAt) > MaxSilence; isLost && !p.isAlone.Load() {
		for _, b := range backends {
			b.Permits.keptOpen.Store(b.Open)
		}
		p.kept = backends
		p.isAlone.Store(true)
	}
	p.seq++
	ask := Ask{Seq: p.seq, Ack: p.ack.Load(), Wanted: map[string]int64{}, Unused: map[string]int64{}}
	for _, b := range backends {
		isOld := now.UnixNano()-b.Permits.grantedAt.Load() > int64(keepTime)
		if isOld || len(ask.Unused) == maxBackends {
			b.Permits.unused.Store(0)
		} else if n := b.Permits.Unused(); n > 0 {
			ask.Unused[b.ID] = n
		}
		if n := b.Permits.missed.Swap(0); n > 0 && len(ask.Wanted) < maxBackends {
			ask.Wanted[b.ID] = n
		}
	}
	return ask
}

// Apply takes an answer, and reports whether waiting clients should pick again. backend returns the permits for an id.
func (p *Process) Apply(a Answer, backend func(id string) *Backend, now time.Time) (hasNews bool) {
	for id, n := range a.Granted {
		b := backend(id)
		b.grantedAt.Store(now.UnixNano())
		b.fullUntil.Store(0)
		b.unused.Add(n)
	}
	for _, id := range a.Full {
		b := backend(id)
		hasNews = hasNews || !b.IsFull(now)
		b.fullUntil.Store(now.Add(fullTime).UnixNano())
	}
	usedOwnSlots := p.KeepsShare() || p.IsAlone()
	p.answeredAt = now
	p.ack.Store(a.Seq)
	p.isAlone.Store(false)
	for _, b := range p.kept {
		b.Permits.keptOpen.Store(0)
	}
	p.kept = nil
	if usedOwnSlots || len(a.Granted) > 0 { // the successor, or the one after it, needs the new counts at once
		p.Wake()
	}
	return hasNews || len(a.Granted) > 0
}
