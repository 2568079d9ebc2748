package readiness

import (
	"testing"
	"testing/synctest"
	"time"
)

// missingKeys is the Sessions of a POP that no other one answers.
type missingKeys struct{}

func (missingKeys) AwaitsTable() bool      { return true }
func (missingKeys) AwaitsMissedKeys() bool { return true }

func TestUpgradedPOPAwaitsKeysForALimitedTimeUnlessItWasAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, wasAlone := range []bool{false, true} {
			r := New(nil, true)
			r.Watch("eu", nil, nil, nil, nil, missingKeys{})
			r.InheritAlone(wasAlone)
			time.Sleep(2 * keyTimeout) // a slow handover
			if got := r.AwaitsSessions(); got == wasAlone {
				t.Errorf("alone %v: waits %v after the handover", wasAlone, got)
			}
			time.Sleep(keyTimeout + time.Millisecond)
			if r.AwaitsSessions() {
				t.Errorf("alone %v: still waits after the timeout", wasAlone)
			}
		}
	})
}
