package replication

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestBadPeer: the links of one POP carry only 1,000 bytes a second, or its
// process is paused. The other POPs still exchange rows, their
// memory does not grow, and their clients are served. After it has recovered,
// the POP has undone no change that was made meanwhile.
func TestBadPeer(t *testing.T) {
	needs.Declare(t, needs.Landing, needs.Stopwatch, needs.Time)
	for name, c := range map[string]struct {
		begin func(*harness.Stage) error
		end   string
	}{
		"slow": {func(s *harness.Stage) error {
			return s.Links([]string{"eu", "from", "sa", "us"}, func(l *harness.Link) { l.Rate = 1000 })
		}, "heal"},
		"stopped": {func(s *harness.Stage) error { return s.RunStep([]string{"pause", "eu"}) }, "resume eu"},
	} {
		t.Run(name, func(t *testing.T) {
			needs.Declare(t)
			seed := harness.SeedOf(t)
			on := newLoopback(t, seed, false)
			on.Env = append(on.Env, harness.LittleGarbage)
			s := harness.NewStage(t, on, seed)
			s.PlayLines("start 3", "backends", "serving", "writing", "writes 30", "write sa gone", "write us changed",
				"within 10s has all 'SELECT count(*) FROM backends WHERE id IN (''gone'', ''changed'')' 2")
			before := latenciesOf(s, time.Second)
			memory := map[string]int{"sa": s.POPs["sa"].ResidentMemory(t), "us": s.POPs["us"].ResidentMemory(t)}
			if err := c.begin(s); err != nil {
				t.Fatal(err)
			}
			s.PlayLines("delete us gone", "write sa changed")
			lasts := time.Duration(sizeFor(t, 3, 30, 60)) * time.Second
			meanwhile := latenciesOf(s, lasts)
			for name, had := range memory {
				has := s.POPs[name].ResidentMemory(t)
				t.Logf("%s: memory %d MB, after %s %d MB", name, had>>20, lasts, has>>20)
				if has > had+64<<20 && !harness.RaceDetector {
					t.Errorf("the memory of %s grew from %d to %d MB", name, had>>20, has>>20)
				}
			}
			t.Logf("from sa to us: before %s, beside the %s one %s", harness.Quantiles(before), name, harness.Quantiles(meanwhile))
			if most := slices.Max(meanwhile); needs.IsTimed(t) && most > time.Second || most > blockedAfter {
				t.Errorf("a row took %s from sa to us", most)
			}
			s.PlayLines(c.end, "writes 20", "within 60s together", "quiet", "within 60s equal", "no-loss", "served")
			s.PlayLines("has all 'SELECT count(*) FROM backends WHERE id=''gone''' 0")
		})
	}
}

// blockedAfter is less than the 15 s after which a POP gives up a silent peer. A row that waits for
// the bad peer takes longer, and a busy machine delays none by so much.
const blockedAfter = 10 * time.Second

// latenciesOf writes rows on the POP sa, one after the other for the time lasts,
// and returns how long each took to reach the POP us.
func latenciesOf(s *harness.Stage, lasts time.Duration) (all []time.Duration) {
	s.T.Helper()
	w := newWatcher(s.T, s.POPs["us"])
	for began := time.Now(); time.Since(began) < lasts; {
		id := fmt.Sprintf("probe-%d", s.Recorder.NextValue())
		s.PlayLines("write sa " + id)
		written := time.Now()
		for w.db.QueryRow("SELECT 1 FROM backends WHERE id=?", id).Scan(new(int)) != nil && time.Since(written) <= blockedAfter {
			<-time.After(harness.Poll) // Eventually would add nine times the duration of a slow query
		}
		all = append(all, time.Since(written))
		<-time.After(time.Duration(sizeFor(s.T, 100, 100, 10)) * time.Millisecond) // other tests need the processor, too
	}
	return all
}
