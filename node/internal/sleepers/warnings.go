package sleepers

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// stopFailureLifetime is the time after which a failure ends if its agent has not repeated it.
const stopFailureLifetime = api.SleepPollTime + 5*time.Second

// stopFailure is why the last stop of a backend has failed, as its agent has last sent it.
type stopFailure struct {
	app, text string
	at        time.Time
}

func (s *Sleepers) setStopFailure(b *mesh.Backend, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if text == "" {
		delete(s.stopFailures, b.ID)
		return
	}
	s.stopFailures[b.ID] = stopFailure{b.App, api.PlainReason(text), time.Now()}
}

// FailedStops returns a warning for each agent of this POP whose last stop has left its backend running.
func (s *Sleepers) FailedStops() (all []api.Warning) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.stopFailures, func(id string, f stopFailure) bool {
		return time.Since(f.at) > stopFailureLifetime || s.router.Snapshot().Backends.Get(id) == nil
	})
	for _, id := range slices.Sorted(maps.Keys(s.stopFailures)) {
		f := s.stopFailures[id]
		all = append(all, api.Warning{App: f.app, Subject: id, Text: fmt.Sprintf("%s: backend %s still runs: %s", f.app, id, f.text)})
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
	const text = "backends of %s stay awake, because this POP cannot ask %s whether they are in use"
	w := api.Warning{Text: fmt.Sprintf(text, firstNames(apps), firstNames(silent))}
	return []api.Warning{w}
}

// firstNames sorts names, and lists a few of them.
func firstNames(names []string) string {
	const most = 3
	slices.Sort(names)
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}
