package sqlite

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyStepsOfLongWriteAreLockProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openStore(t, newPath(t))
		put(t, s, manyIDs("web", 10)...)
		// stepsAt returns the progress that a write makes by reading all backends at this age.
		stepsAt := func(age time.Duration) (steps uint64) {
			err := s.Write(t.Context(), func(tx *Tx) error {
				before := s.LockProgress()
				time.Sleep(age)
				_, err := tx.Rows(Backends)
				steps = s.LockProgress() - before
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			return steps
		}
		if n := stepsAt(longWrite / 2); n != 0 {
			t.Errorf("a short write has made %d steps", n)
		}
		if n := stepsAt(longestWrite); n != 0 {
			t.Errorf("a write that may be endless has made %d steps", n)
		}
		if n := stepsAt(longWrite); n < 10 {
			t.Errorf("a long write has made %d steps for 10 rows", n)
		}
		before := s.LockProgress()
		must(s.Poll(t.Context()))
		if n := s.LockProgress() - before; n != 0 {
			t.Errorf("a poll after a long write has made %d steps", n)
		}
	})
}

// TestLargeChangeIsLockProgressOnBothPOPs: each POP goes through all rows four times, and none of these passes may be silent.
func TestLargeChangeIsLockProgressOnBothPOPs(t *testing.T) {
	const rows, passes = 200, 4
	synctest.Test(t, func(t *testing.T) {
		sa, us := newPop(t, newPath(t), "sa"), newPop(t, newPath(t), "us")
		put(t, sa.Store, manyIDs("web", rows)...)
		for _, p := range []*pop{sa, us} {
			delay := sync.OnceFunc(func() { time.Sleep(longWrite) })
			p.now = func() int64 {
				delay()
				return wall()
			}
		}
		d := must(sa.Fold(t.Context()))
		d.Atomic = true
		must(us.Apply(t.Context(), "sa", d))
		for _, p := range []*pop{sa, us} {
			if n := p.LockProgress(); n < rows*passes {
				t.Errorf("%s has made %d steps for %d rows", p.life.Node, n, rows)
			}
		}
	})
}
