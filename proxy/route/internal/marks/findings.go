// Package marks holds what a POP knows of one backend's health: the verdict of the mesh, failed connects, and
// connections that ended badly. Each method is an event or a question, and takes no lock.
// All but Eject and Readmit are safe for concurrent use.
//
// The package knows no table, load or limit. Package route decides what a mark means for clients.
package marks

import (
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// Marks is a set of findings against a backend.
type Marks uint32

// The findings. Mark sets Outlier and those of HangingUp; the others follow from a time or a count.
const (
	Down          Marks = 1 << iota // its health checks fail
	FailedConnect                   // the last connect of this POP failed
	Ejected                         // several in a row did
	Outlier                         // it fails requests that another backend serves
	EndsEarly                       // it hangs up sooner than the other backends
	Hollow                          // it accepts connections, and closes them without a byte
	Broken                          // it takes data and sends no answer
	Deserted                        // it closes clients, and probes quickly, although it has no connection at any POP
)

// OnTrial is one mark with two causes, which begin and end separately. Such a backend gets only trial clients.
const OnTrial = EndsEarly | Broken

// HangingUp are the marks of backends that accept connections and fail them.
const HangingUp = OnTrial | Hollow

// Record is the health of one backend. The zero value is up. Its times are unix ns.
type Record struct {
	recoveredAt    atomic.Int64  // when the backend came back, 0 if it was never away
	ejectedUntil   atomic.Int64  // 0 if it is not ejected
	downSince      atomic.Int64  // 0 if health checks succeed
	marks          atomic.Uint32 // see Mark
	failedInRow    atomic.Int32  // failed connects in a row
	passedCheck    atomic.Bool   // a health check succeeded once
	passesCheck    atomic.Bool   // it has a verdict, and that says up
	suspect        atomic.Bool   // a connect failed since the last call of TakeSuspect
	uncheckedSince atomic.Int64  // 0 if it has a verdict
	history        atomic.Pointer[history]
}

// history is allocated for the first client, because in a large mesh a POP never uses most of the backends.
type history struct {
	failedAt        atomic.Int64 // of the last failed connect
	failingSince    atomic.Int64 // of the first connect in Record.failedInRow; 0 after the backend was added again
	connectedAt     atomic.Int64 // of the last successful connect
	triedAt         atomic.Int64 // when a waiting client last tried it
	failures        atomic.Uint64
	connects        atomic.Uint64 // that succeeded
	ejections       atomic.Uint64
	ejectedInRow    int // recent ejections; see Eject
	lastEjectionEnd time.Time

	outcomes        outcomes
	unanswered      atomic.Uint64 // connections that the backend ended without a byte
	unansweredInRow atomic.Int32  // of these, since its last answer or Readmit
	speaksTLS       atomic.Bool   // see SetSpeaksTLS
	probes          probes
	streak          outcome.Streak
}

// noHistory is that of every backend that was never used. Nothing may change it.
var noHistory history

// read returns the history for reading only.
func (r *Record) read() *history {
	if h := r.history.Load(); h != nil {
		return h
	}
	return &noHistory
}

// change returns the history for changing it, and allocates it if needed.
func (r *Record) change() *history {
	if r.history.Load() == nil {
		r.history.CompareAndSwap(nil, new(history))
	}
	return r.history.Load()
}

// IsMarked reports whether Mark has set any of these marks.
func (r *Record) IsMarked(set Marks) bool { return Marks(r.marks.Load())&set != 0 }

// Mark sets or clears one mark, and reports whether that has changed it.
func (r *Record) Mark(m Marks, on bool) bool {
	if on {
		return Marks(r.marks.Or(uint32(m)))&m == 0
	}
	return Marks(r.marks.And(^uint32(m)))&m != 0
}
