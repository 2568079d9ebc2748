package reactor_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/reactor"
)

// Short sleeps make it poll for up to 50 µs. After one long sleep it polls three times and
// sleeps.
func TestPolling(t *testing.T) {
	var p reactor.Polling
	after := func(d time.Duration) func() time.Duration { return func() time.Duration { return d } }
	for _, step := range []struct {
		slept time.Duration // before this step; 0 if it did not sleep
		looks int
		since time.Duration
		want  bool
	}{
		{looks: 2, want: false},
		{looks: 3, want: true},
		{slept: 49 * time.Microsecond, looks: 3, want: false},
		{looks: 100, since: 9 * time.Microsecond, want: false},
		{looks: 3, since: 10 * time.Microsecond, want: true},
		{slept: time.Microsecond, looks: 3, since: 19 * time.Microsecond, want: false},
		{slept: time.Microsecond, looks: 3, since: 39 * time.Microsecond, want: false},
		{slept: time.Microsecond, looks: 3, since: 50 * time.Microsecond, want: true},
		{slept: time.Microsecond, looks: 3, since: 50 * time.Microsecond, want: true},
		{looks: 2, since: time.Second, want: false},
		{slept: 50 * time.Microsecond, looks: 3, want: true},
	} {
		if step.slept > 0 {
			p.Slept(step.slept)
			if !p.Often() {
				t.Errorf("%+v: events do not come often", step)
			}
		}
		if got := p.Enough(step.looks, after(step.since)); got != step.want {
			t.Errorf("%+v: enough is %v", step, got)
		}
	}
	if p.Slept(time.Millisecond); p.Often() {
		t.Error("events come often after a millisecond without any")
	}
}
