// Package silence decides whether packets reach the machine of a backend, and what its clients do while none does.
//
//	Answers ── a packet is overdue ──▶ InDoubt ── a probe is too ──▶ Silent ──▶ TimedOut ──▶ Lost
//	   ▲                                  │                            │           │          │
//	   └─────────────── any answer ───────┴────────────────────────────┴───────────┴──────────┘
//
// Before Lost, silence does only one thing: it chooses among equal backends for a client that nothing binds and that
// has sent nothing. So a false alarm is harmless, and needs no proof. A slow or frozen app is never silent, because
// its kernel answers.
//
// The package has no clock. Package proxy/internal/overdue has the timers, and sends the probes.
package silence

import (
	"sync/atomic"
	"time"
)

const (
	minPatience = 50 * time.Millisecond  // Linux delays an acknowledgement by 40 ms
	assumedRTT  = 250 * time.Millisecond // before the first connect
	maxRTT      = 900 * time.Millisecond // a longer connect has probably lost its first packet

	restTime = 2 * time.Second // see Rest
)

// Stage says for how long a backend has not answered.
type Stage int32

const (
	Answers  Stage = iota
	InDoubt        // a client's packet is overdue, and the first probe is on its way
	Silent         // that probe is overdue too
	TimedOut       // a short connect timeout has passed
	Lost           // the connect timeout has passed, and so has any HarmlessStall
)

// State is that of one backend at one POP. The zero value answers. It is safe for concurrent use.
type State struct {
	Waits Waits

	rtt        atomic.Int64
	restsUntil atomic.Int64 // unix ns
	doubt      atomic.Pointer[Doubt]
}

// Measure records the time of a connect. It takes a higher one at once, and a lower one slowly.
func (s *State) Measure(rtt time.Duration) {
	if rtt < maxRTT {
		s.rtt.Store(max(1, int64(rtt), (3*s.rtt.Load()+int64(rtt))/4))
	}
}

// Patience returns the time after which an answer of the backend's machine is overdue.
func (s *State) Patience() time.Duration {
	rtt := time.Duration(s.rtt.Load())
	if rtt == 0 {
		rtt = assumedRTT
	}
	return minPatience + rtt*3/2
}

// Stage returns the present stage.
func (s *State) Stage() Stage {
	if d := s.doubt.Load(); d != nil {
		return Stage(d.stage.Load())
	}
	return Answers
}

// Heard records an answer of the backend's machine, which ends any doubt.
func (s *State) Heard() {
	if d := s.doubt.Load(); d != nil {
		d.wasAnswered.Store(true)
		d.End()
	}
}

// Rest is called when a doubt has ended. Its cause may last: a backend can be down, and its machine answer.
func (s *State) Rest(now time.Time) { s.restsUntil.Store(now.Add(restTime).UnixNano()) }

// IsResting reports whether only a new unanswered packet should raise a doubt.
func (s *State) IsResting(now time.Time) bool { return now.UnixNano() < s.restsUntil.Load() }
