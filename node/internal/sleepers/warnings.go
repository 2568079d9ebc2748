package sleepers

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

// stopFailureLifetime is the time after which a failure ends if its agent has not repeated it.
const stopFailureLifetime = api.SleepPollTime + 5*time.Second

// stopFailure holds the reason for a failed stop, from the last question of the agent.
type stopFailure struct {
	app, text string
	severity  string
	at        time.Time
}

// setStopFailure records the failure in a question. It is only advice if the backend has not stayed awake, because a
// command can fail after its work.
func (s *Sleepers) setStopFailure(b *mesh.Backend, q api.SleepQuestion) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text, last := api.PlainReason(q.StopFailure), s.stopFailures[b.ID]
	if text == "" {
		delete(s.stopFailures, b.ID)
		return
	}
	severity := api.Advice
	if text == last.text {
		severity = last.severity // the agent asks other questions while it tries again
	} else if q.State == wake.MaySleep {
		severity = api.Risk
	}
	s.stopFailures[b.ID] = stopFailure{b.App, text, severity, time.Now()}
}

// FailedStops returns a warning for each agent of this POP whose last stop has failed.
func (s *Sleepers) FailedStops() (all []api.Warning) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.stopFailures, func(id string, f stopFailure) bool {
		return time.Since(f.at) > stopFailureLifetime || s.router.Snapshot().Backends.Get(id) == nil
	})
	for _, id := range slices.Sorted(maps.Keys(s.stopFailures)) {
		f := s.stopFailures[id]
		all = append(all, api.Warning{App: f.app, Subject: id, Severity: f.severity, Text: fmt.Sprintf("%s: backend %s: %s", f.app, id, f.text)})
	}
	return all
}

// KeptAwake returns a warning if this POP lets no backend of some app sleep, because it misses half of the mesh.
func (s *Sleepers) KeptAwake() []api.Warning {
	s.mu.Lock()
	defer s.mu.Unlock()
	var apps []string
	for name, app := range s.apps {
		if app.isKeptAwake {
			apps = append(apps, name)
		}
	}
	silent := unasked(s.surveyor.pops.POPs())
	if apps == nil || silent == nil {
		return nil
	}
	const text = "backends of %s stay awake, because they may be in use at POPs that do not answer: %s"
	slices.Sort(apps)
	return []api.Warning{{Text: fmt.Sprintf(text, human.List(apps, 3), human.List(silent, 3))}}
}
