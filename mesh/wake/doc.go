// Package wake decides when a backend sleeps and when it starts, which is also called scaling to zero. It has no clock,
// sends nothing and runs no command.
//
// A [Sleeper] is the part in the backend's agent. It follows the agent's health check, and has a [Question] for a POP.
// A [Planner] is the part in that POP. It responds with a [Step] once there is something to do:
//
//	awake ──unused──> leaving ──no POP uses it──> stopping ──> asleep ──clients wait──> starting ──> awake
//	  ^──clients wait───┘                                                                  └──> failed ──> leaving
//
// From leaving until the end of the start, the backend's state is asleep or starting, so no POP sends it a client.
// Each POP's [Board] takes that state from the row, or from a report that is newer.
//
// POPs also tell each other how many clients wait ([Demand]) and how they use a backend ([Usage]). They put the backends
// of an app into the same order, by weight and then by ID. So they agree on which ones start, without a leader.
//
// Three things always hold, and TestModel checks them. A waiting client gets a backend. No backend is stopped while a
// POP uses it. A backend that no POP uses is stopped. docs/internals/sleep.md has all states, and the limits in a partition.
package wake

import "time"

// DefaultWait is the queue timeout of an app that has a sleeping backend and no timeout of its own.
const DefaultWait = time.Minute

// Limits of the time for which a backend must be unused before it sleeps.
const (
	MinIdleTime = time.Second
	MaxIdleTime = 7 * 24 * time.Hour
)

// Question names the state in which an agent waits for a Step from a POP.
type Question string

const (
	// MaySleep is about a backend that is awake. The step is Sleep.
	MaySleep Question = "awake"
	// MayStop is about a backend that runs, while its row says that it sleeps. The step is Stop, or Start if clients wait.
	MayStop Question = "leaving"
	// MayReset is MayStop for a backend that has crashed or has not come up. It cannot serve, so Stop comes before Start.
	MayReset Question = "broken"
	// MustStart is about a backend that is stopped. The step is Start.
	MustStart Question = "stopped"
	// Busy gets no step. It shows that the agent is alive while it waits for a command.
	Busy Question = "busy"
)

// IsValid reports whether q is one of the constants.
func (q Question) IsValid() bool {
	return q == MaySleep || q == MustStart || q == Busy || q.awaitsStop()
}

// ForOtherSide returns the question for a second POP while the agent's own is cut off. That one may only start the
// backend, because it does not know the clients of the first.
func (q Question) ForOtherSide() Question {
	if q == MustStart || q.awaitsStop() {
		return MustStart
	}
	return Busy
}

func (q Question) awaitsStop() bool { return q == MayStop || q == MayReset }

// Step is a POP's instruction to an agent, in response to a Question.
type Step string

const (
	Sleep Step = "sleep" // report the backend as asleep
	Stop  Step = "stop"  // run the stop command
	Start Step = "start" // run the start command, unless the backend still runs
)
