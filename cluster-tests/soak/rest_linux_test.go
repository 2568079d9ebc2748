//go:build slow

package soak

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// resources is what the process of a POP holds.
type resources struct{ goroutines, descriptors int }

// slack is the growth that is no leak: agents move between POPs, and a POP may have opened further links.
var slack = resources{goroutines: 20, descriptors: 10}

// restTimeout is the time in which a mesh without clients must let go of everything.
const restTimeout = 2 * harness.WaitTimeout

func (s *soak) resourcesOf(p *pop) resources {
	return resources{goroutines: p.Goroutines(s.t), descriptors: p.Descriptors(s.t)}
}

// measureBaseline notes what each POP holds at rest, before the first fault.
func (s *soak) measureBaseline() {
	harness.Eventually(s.t, restTimeout, func() error { return errors.Join(s.findActivity()...) })
	pause(s.t.Context(), 2*keepAlive) // pooled connections would raise the baseline
	for _, p := range s.pops {
		p.baseline = s.resourcesOf(p)
		s.logf("at rest: %s has %+v", p.name, p.baseline)
	}
}

// checkLeaks waits until the mesh is at rest, and notes what stays.
func (s *soak) checkLeaks() {
	var found []error
	_ = harness.WaitFor(restTimeout, func() error { // found has the result
		found = append(s.findActivity(), s.findGrowth()...)
		return errors.Join(found...)
	})
	s.journal.count(leaks.total)
	for _, err := range found {
		s.journal.add(finding{counter: leaks, subject: err.Error(), at: time.Now(), text: err.Error()})
	}
	for _, p := range s.pops {
		s.logf("at rest: %s has %+v", p.name, s.resourcesOf(p))
		s.keepFile(p.name+"-goroutines", p.GoroutineProfile(s.t))
	}
}

// findActivity returns an error for each count of clients that is not 0, and for each sleeper that is awake.
func (s *soak) findActivity() (found []error) {
	for _, b := range s.backends {
		if open := b.openRequests(); len(open) > 0 {
			found = append(found, fmt.Errorf("%s still has requests: %v", b.ID, open))
		}
		if err := b.CheckStopped(); b.app.sleeps && err != nil {
			found = append(found, err)
		}
	}
	for _, p := range s.pops {
		if status := p.Status(s.t); status.Connections != 0 || status.AwaitingStart != 0 {
			found = append(found, fmt.Errorf("%s counts %d connections, and %d clients that wait for a start", p.name, status.Connections, status.AwaitingStart))
		}
		for id, b := range p.Backends(s.t) {
			if b.Connections != 0 {
				found = append(found, fmt.Errorf("%s counts %d connections to %s, %d of them its own", p.name, b.Connections, id, b.Own))
			}
		}
	}
	return found
}

// findGrowth returns an error for each POP that holds clearly more than its baseline.
func (s *soak) findGrowth() (found []error) {
	for _, p := range s.pops {
		now := s.resourcesOf(p)
		if now.goroutines > p.baseline.goroutines+slack.goroutines || now.descriptors > p.baseline.descriptors+slack.descriptors {
			found = append(found, fmt.Errorf("%s had %+v, and has %+v", p.name, p.baseline, now))
		}
	}
	return found
}

// checkBackendsUsable returns an error unless each POP would send clients to each backend.
func (s *soak) checkBackendsUsable() error {
	for _, p := range s.pops {
		list, err := harness.GetJSON[api.BackendList](p.POP, "backends")
		if err != nil {
			return err
		}
		states := map[string]string{}
		for _, b := range list.Backends {
			states[b.ID] = b.State
		}
		for _, b := range s.backends {
			if !slices.Contains([]string{"up", "full", "asleep", "starting"}, states[b.ID]) {
				return fmt.Errorf("%s lists %s as %q", p.name, b.ID, states[b.ID])
			}
		}
	}
	return nil
}

// checkServing ends the test unless each POP lists each backend as usable, and serves each app. A mesh that serves no
// client would pass all other checks.
func (s *soak) checkServing() {
	for _, p := range s.pops {
		for _, b := range s.backends {
			want := "up"
			if b.app.sleeps {
				want = "asleep"
			}
			harness.Eventually(s.t, restTimeout, func() error { return p.CheckState(b.ID, want) })
		}
	}
	for _, a := range apps {
		for _, p := range s.pops {
			harness.Eventually(s.t, harness.WaitTimeout, func() error {
				_, err := s.serverOf(p, a)
				return err
			})
		}
	}
}
