package clustertests

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// mustPlay runs steps of a scenario. If one fails, it ends the test.
func mustPlay(s *harness.Stage, lines ...string) {
	s.T.Helper()
	steps, err := harness.ParseScript(strings.Join(lines, "\n"))
	if err != nil {
		s.T.Fatal(err)
	}
	s.Play(s.T.Name(), steps)
}

// TestBadPeer: the links of one POP carry only 1,000 bytes a second, or its
// process is paused. The other POPs still exchange rows within seconds, their
// memory does not grow, and their clients are served. After it has recovered,
// the POP has undone no change that was made meanwhile.
func TestBadPeer(t *testing.T) {
	t.Parallel()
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
			t.Parallel()
			seed := harness.SeedOf(t)
			s := harness.NewStage(t, harness.NewLoopback(t, seed, false), seed)
			mustPlay(s, "start 3", "backends", "serving", "writing", "writes 30", "write sa gone", "write us changed",
				"within 10s has all 'SELECT count(*) FROM backends WHERE id IN (''gone'', ''changed'')' 2")
			before := latenciesOf(s, time.Second)
			memory := map[string]int{"sa": s.POPs["sa"].ResidentMemory(t), "us": s.POPs["us"].ResidentMemory(t)}
			if err := c.begin(s); err != nil {
				t.Fatal(err)
			}
			mustPlay(s, "delete us gone", "write sa changed")
			lasts := time.Duration(harness.Rounds(3, 60)) * time.Second
			meanwhile := latenciesOf(s, lasts)
			for name, had := range memory {
				has := s.POPs[name].ResidentMemory(t)
				t.Logf("%s: memory %d MB, after %s %d MB", name, had>>20, lasts, has>>20)
				if has > had+64<<20 && !harness.RaceDetector {
					t.Errorf("the memory of %s grew from %d to %d MB", name, had>>20, has>>20)
				}
			}
			t.Logf("from sa to us: before %s, beside the %s one %s", harness.Quantiles(before), name, harness.Quantiles(meanwhile))
			if most := slices.Max(meanwhile); harness.IsKindEnabled("long") && most > time.Second || most > harness.ConvergeTimeout {
				t.Errorf("a row took %s from sa to us", most)
			}
			mustPlay(s, c.end, "writes 20", "within 60s together", "quiet", "within 60s equal", "no-loss", "served")
			mustPlay(s, "has all 'SELECT count(*) FROM backends WHERE id=''gone''' 0")
		})
	}
}

// latenciesOf writes rows on the POP sa, one after the other for the time lasts,
// and returns how long each took to reach the POP us.
func latenciesOf(s *harness.Stage, lasts time.Duration) (all []time.Duration) {
	s.T.Helper()
	w := newWatcher(s.T, s.POPs["us"])
	for began := time.Now(); time.Since(began) < lasts; {
		id := fmt.Sprintf("probe-%d", s.Recorder.NextValue())
		mustPlay(s, "write sa "+id)
		written := time.Now()
		harness.Eventually(s.T, harness.WaitTimeout, func() error {
			var n int
			return w.db.QueryRow("SELECT 1 FROM backends WHERE id=?", id).Scan(&n)
		})
		all = append(all, time.Since(written))
		<-time.After(10 * time.Millisecond) // other tests need the processor, too
	}
	return all
}
