// Package health evaluates health checks: it assigns backends to the POPs that check them, decides
// when a checker considers a backend up or down, and combines the verdicts of all POPs.
//
//	health.NewDuty(pops).Checkers(backend.ID, backend.Region, at) // at most two POPs
//	state = state.Next(check, result)  // applies rise and fall
//	verdicts.Learn(report, now)        // merges the verdicts of a POP
//	all := verdicts.Verdicts("sa-node-1")
//
// A backend is down only if the checks of all POPs that check it fail. One POP with a network
// problem does not take the backend away from the others. Verdicts of a POP expire after Lease. The
// package has no I/O and no clock; package checker runs the checks.
package health

import (
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Result is the result of one check.
type Result struct {
	OK  bool
	Why string    // short reason of a failure, such as "connection refused"
	At  time.Time // end of the check
}

// State is what one checker knows about one backend. The zero State is unknown.
//
//	          ok                      rise times ok
//	unknown ─────▶ up ◀────────────────────────────── down
//	   │           └──────────────────────────────────▶ ▲
//	   │ failed             fall times failed           │
//	   └────────────────────────────────────────────────┘
//
// As in HAProxy, the first result decides. So a backend that is down when the POP starts gets no
// clients, not even for the time of several failed checks.
type State struct {
	Known bool
	Up    bool
	Since time.Time // time of the last change of Up
	Why   string    // reason of the last failure; "" if Up

	Against int // consecutive results that differ from Up
}

// Next returns the state after another result.
func (s State) Next(c mesh.Check, r Result) State {
	if s.Known && s.Up == r.OK {
		s.Against = 0
		if !r.OK {
			s.Why = r.Why
		}
		return s
	}
	s.Against++
	need := c.Fall
	if r.OK {
		need = c.Rise
	}
	if s.Known && s.Against < need {
		return s
	}
	return State{Known: true, Up: r.OK, Since: r.At, Why: r.Why}
}

// confirmInterval is the interval between checks while the last results differ from the state. So a
// change is confirmed within a second or two, not after several intervals.
const confirmInterval = 500 * time.Millisecond

// Pause returns the time until the next check.
func (s State) Pause(c mesh.Check) time.Duration {
	if s.Against > 0 {
		return min(confirmInterval, c.Interval)
	}
	return c.Interval
}
