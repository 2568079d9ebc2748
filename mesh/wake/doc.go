// Package wake decides when a backend sleeps and when it starts, which is also called scaling to zero. It has no clock,
// sends nothing and runs no command.
//
// A [Sleeper] is the part in the backend's agent. It follows the agent's health check, and has a [Question] for a POP.
// A [Planner] is the part in that POP. It responds with a [Step] once there is something to do:
//
//	awake ──unused──> leaving ──no POP uses it──> stopping ──> asleep ──clients wait──> starting ──> awake
//	  ^──clients wait───┘                                                                  └──> failed ──> leaving
//
// From leaving until the end of the start, the backend's row says that it sleeps, so no POP sends it a client.
//
// POPs tell each other only how many clients wait ([Demand]) and how they use a backend ([Usage]). They put the backends
// of an app into the same order, by weight and then by ID. So they agree on which ones start, without a leader.
//
// Three things always hold, and TestModel checks them. A waiting client gets a backend. No backend is stopped while a live
// POP uses it. A backend that no POP uses is stopped.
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
)

// IsValid reports whether q is one of the constants.
func (q Question) IsValid() bool { return q == MaySleep || q == MustStart || q.awaitsStop() }

func (q Question) awaitsStop() bool { return q == MayStop || q == MayReset }

// Step is a POP's instruction to an agent, in response to a Question.
type Step string

const (
	Sleep Step = "sleep" // report the backend as asleep
	Stop  Step = "stop"  // run the stop command
	Start Step = "start" // run the start command, unless the backend still runs
)
