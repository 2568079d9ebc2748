package backlog_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/backlog"
)

// world is a rule with evidence, in virtual time.
type poolingWorld struct {
	backlog.PoolRule
	now time.Time
}

func newWorld() *poolingWorld {
	w := &poolingWorld{now: time.Unix(1e9, 0)}
	w.FailTrial(1, true, w.now)
	return w
}

// starvesAfter looks for a while, and finds so many waiting connections in turn.
func (w *poolingWorld) starvesAfter(length time.Duration, waiting ...int) bool {
	for i, end := 0, w.now.Add(length); w.now.Before(end); i++ {
		if w.now = w.now.Add(100 * time.Millisecond); w.Starves(w.now) {
			w.Look(waiting[i%len(waiting)], w.now)
		}
	}
	return w.Starves(w.now)
}

func TestEvidenceLastsTenMinutes(t *testing.T) {
	w := newWorld()
	if !w.starvesAfter(9*time.Minute, 5, 3, 0) {
		t.Error("it ends early")
	}
	if w.starvesAfter(time.Minute, 0) {
		t.Error("it does not end")
	}
}

func TestQueueThatNeverEndsNeedsEvidenceTwice(t *testing.T) {
	for after, isConfirmed := range map[time.Duration]bool{time.Second: true, time.Minute: false} {
		w := newWorld()
		if w.starvesAfter(4*time.Second, 5) || w.starvesAfter(after, 5) {
			t.Error("the first evidence stays")
		}
		if w.FailTrial(1, true, w.now); w.starvesAfter(5*time.Minute, 5) != isConfirmed {
			t.Errorf("evidence that returns after %v: want confirmed %t", after, isConfirmed)
		}
	}
}

func TestResponsesShareTrials(t *testing.T) {
	var healthy backlog.PoolRule
	began, trials := time.Unix(1e9, 0), 0
	for at := time.Duration(0); at < 10*backlog.PoolTrialDelay; at += time.Millisecond {
		if healthy.PlanTrial(began.Add(at)) {
			trials++
		}
	}
	if trials != 10 {
		t.Errorf("%d trials, want 10", trials)
	}
}

func TestLooksAreRareWithoutAQueue(t *testing.T) {
	w := newWorld()
	w.Look(0, w.now)
	soon, later := w.now.Add(time.Millisecond), w.now.Add(time.Second)
	for name, c := range map[string]struct{ got, want bool }{
		"with a queue":    {w.WantsLook(true, soon), true},
		"no queue, soon":  {w.WantsLook(false, soon), false},
		"no queue, later": {w.WantsLook(false, later), true},
	} {
		if c.got != c.want {
			t.Errorf("%s: WantsLook is %t", name, c.got)
		}
	}
}
