package listeners

import (
	"reflect"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func TestPlanIsMadeAgainWhenItsRowsChange(t *testing.T) {
	newListeners := func() *Listeners { return &Listeners{cfg: Config{HTTPAddr: ":80"}} }
	inputs := func(l *Listeners) []any {
		snap := l.plannedFrom
		return []any{snap.Services, snap.Closed, snap.Sites, snap.OffDefault, l.backendAtHTTP}
	}
	followed, plans := newListeners(), 0
	var planned []any
	const steps = 500
	for step := range meshtest.RandomSteps(t, steps) {
		if followed.advanceLocked(step.Followed) {
			planned, plans = inputs(followed), plans+1
		}
		fresh := newListeners()
		fresh.advanceLocked(step.Fresh)
		if !reflect.DeepEqual(planned, inputs(fresh)) {
			t.Fatalf("the plan is from %+v, and the rows say %+v", planned, inputs(fresh))
		}
	}
	if plans > steps/2 {
		t.Errorf("%d plans for %d changes, most of which are of backends", plans, steps)
	}
}
