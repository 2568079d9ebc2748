package loops

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestTogether checks that tickers that were made at different moments tick at the same ones,
// each at its own interval, until they are stopped.
func TestTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := NewTicker(250 * time.Millisecond)
		time.Sleep(90 * time.Millisecond)
		second := NewTicker(250 * time.Millisecond)
		defer second.Stop()
		double := NewTicker(500 * time.Millisecond)
		defer double.Stop()
		select {
		case <-first.C: // from before the others
		default:
		}
		var doubles []int
		for i := range 8 {
			a, b := <-first.C, <-second.C
			if !a.Equal(b) {
				t.Errorf("ticks at %s and %s, want one moment", a, b)
			}
			synctest.Wait()
			select {
			case c := <-double.C:
				doubles = append(doubles, i)
				if !c.Equal(a) {
					t.Errorf("ticks at %s and %s, want one moment", a, c)
				}
			default:
			}
		}
		if len(doubles) != 4 || doubles[3]-doubles[2] != 2 {
			t.Errorf("the slower ticker ticked with numbers %v of 8, want every second one", doubles)
		}
		first.Stop()
		select {
		case <-first.C:
			t.Error("ticked after Stop")
		case <-time.After(time.Minute):
		}
	})
}

func TestUntil(t *testing.T) {
	for _, interval := range []time.Duration{time.Nanosecond, time.Millisecond, 250 * time.Millisecond, time.Hour} {
		if d := UntilTick(interval); d <= 0 || d > interval {
			t.Errorf("Until(%s) = %s", interval, d)
		}
	}
}

// TestIdle checks that an idle process ticks once a second, and that KeepActive ends that at once.
func TestIdle(t *testing.T) {
	defer lastActive.Store(lastActive.Load())
	synctest.Test(t, func(t *testing.T) {
		lastActive.Store(int64(time.Since(start) - time.Hour))
		often, seldom := NewTicker(250*time.Millisecond), NewTicker(3*time.Second)
		defer often.Stop()
		defer seldom.Stop()
		begin := <-often.C
		for range 3 {
			if next := <-often.C; next.Sub(begin) != time.Second {
				t.Errorf("the next tick comes after %s, want 1 s", next.Sub(begin))
			} else {
				begin = next
			}
		}
		time.Sleep(300 * time.Millisecond)
		KeepActive()
		if next := <-often.C; next.Sub(begin) != 500*time.Millisecond {
			t.Errorf("the first tick of an active process comes after %s, want 500 ms", next.Sub(begin))
		}
		if d := NextTick(250 * time.Millisecond); d != 250*time.Millisecond {
			t.Errorf("Next is %s in an active process", d)
		}
		count := 0
		for end := time.After(activeTime + 3*time.Second); ; count++ {
			select {
			case <-often.C:
				continue
			case <-end:
			}
			break
		}
		if count < 21 || count > 24 { // four a second for five seconds, then one a second
			t.Errorf("%d ticks in 8 s, of which 5 are active", count)
		}
	})
}
