package node

import (
	"sync"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// timersMu is held by one simulation, or shared by tests in real time. A POP resets the timers of all POPs of
// its process in package loops, and the runtime crashes if one of them belongs to another time.
var timersMu sync.RWMutex

// parallelInRealTime takes the place of t.Parallel in a test that starts POPs outside a simulation.
func parallelInRealTime(t *testing.T) {
	t.Parallel()
	timersMu.RLock()
	t.Cleanup(timersMu.RUnlock)
}

func TestPOPsInRealTimeDoNotCrashASimulation(t *testing.T) {
	needs.Slow(t)
	t.Run("real", func(t *testing.T) {
		parallelInRealTime(t)
		for range 10 {
			start(t)
		}
	})
	t.Run("virtual", func(t *testing.T) {
		t.Parallel()
		simulate(t, nearby, []string{public, public}, func(*testing.T, *virtualMesh) {})
	})
}
