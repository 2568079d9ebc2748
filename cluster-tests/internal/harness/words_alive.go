package harness

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// verdicts collects what the POPs report about each other.
type verdicts struct {
	end context.CancelFunc
	all sync.WaitGroup

	mu      sync.Mutex
	longest time.Duration // time without a break in which one POP did not see another alive
	which   string
}

// startVerdicts starts to ask each POP, four times a second, which members are
// alive.
func (s *Stage) startVerdicts([]string) error {
	if s.verdicts != nil {
		return errors.New("somebody is looking already")
	}
	ctx, end := context.WithCancel(context.Background())
	v := &verdicts{end: end}
	s.verdicts = v
	s.T.Cleanup(v.stop)
	for _, p := range s.Mesh.POPs {
		v.all.Go(func() {
			alive := map[string]time.Time{} // when each member was last alive
			for WaitUntil(ctx, time.Now().Add(250*time.Millisecond)) {
				members, err := GetJSON[[]api.Member](p, "members")
				now := time.Now()
				if err != nil {
					continue
				}
				for _, m := range members {
					if since, before := alive[m.Name]; m.Status == "alive" || !before {
						alive[m.Name] = now
					} else {
						v.record(now.Sub(since), fmt.Sprintf("%s had %s as %s", p.Node, m.Name, m.Status))
					}
				}
			}
		})
	}
	return nil
}

func (v *verdicts) stop() {
	v.end()
	v.all.Wait()
}

func (v *verdicts) record(lasted time.Duration, which string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if lasted > v.longest {
		v.longest, v.which = lasted, which
	}
}

// aliveWithin ends what startVerdicts has started. It returns an error if a POP
// did not see another alive for longer than args[0].
func (s *Stage) aliveWithin(args []string) error {
	limit, err := time.ParseDuration(args[0])
	if err != nil {
		return err
	}
	if s.verdicts == nil {
		return errors.New("nobody looked: looking comes first")
	}
	v := s.verdicts
	v.stop()
	s.verdicts = nil
	s.AddToTimeline("  at most %s: %s", v.longest.Round(time.Millisecond), v.which)
	s.T.Logf("at most %s: %s", v.longest.Round(time.Millisecond), v.which)
	if needs.Long() { // the short forms end before the longer limit
		limit = TimeLimit(s.T, limit)
	}
	if v.longest > limit {
		return fmt.Errorf("for %s %s, want at most %s", v.longest, v.which, limit)
	}
	return nil
}
