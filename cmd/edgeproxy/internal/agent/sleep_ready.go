package agent

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/health/checker"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/rs/zerolog"
)

// readiness runs the HTTP health check of the backend or its service, to find out whether the app behind an open port
// serves. It runs only while the backend is not awake. After that the POPs run the check, with its own limits.
type readiness struct {
	checker  *checker.Checker
	target   atomic.Pointer[checker.Target] // nil if there is no such check
	assigned checker.Target                 // zero while the check does not run
}

func newReadiness() *readiness {
	return &readiness{checker: checker.New(checker.Config{}, zerolog.Nop())}
}

// updateReadiness asks a POP for the check. The last one stays if none responds.
func (a *Agent) updateReadiness(ctx context.Context) {
	if a.sleeper == nil || !a.cfg.Sleep.InheritsCheck {
		return
	}
	s, err := a.settings(ctx, mesh.CheckHTTP)
	if err != nil {
		return
	}
	text := s.HTTPCheck
	if a.cfg.Backend.HealthCheck != nil && !a.everRegistered { // the POP does not know it yet
		text = *a.cfg.Backend.HealthCheck
	}
	check, err := mesh.ParseCheck(text)
	asksAnotherProgram := check.Port != 0 && check.Port != a.addr.Port()
	if err != nil || !check.IsHTTP() || asksAnotherProgram {
		a.sleeper.readiness.target.Store(nil)
		return
	}
	// Only a server error means "not ready": the POPs still serve a site whose check has a wrong path.
	check.From, check.Below = http.StatusOK, max(check.Below, http.StatusInternalServerError)
	check.Interval, check.Rise, check.Fall, check.Port = a.cfg.Check.Interval, 1, 1, 0
	target := checker.Target{ID: a.id, Addr: cmp.Or(a.cfg.CheckAt, a.addr), Check: check}
	a.addSettings(&target, s)
	a.sleeper.readiness.target.Store(&target)
}

// check returns the latest result, or Passes if there is no check. It waits for the first one.
func (r *readiness) check(isUrgent bool) wake.Check {
	target := r.target.Load()
	if target == nil {
		r.pause()
		return wake.Passes
	}
	if *target != r.assigned {
		r.assigned = *target
		r.checker.Assign([]checker.Target{*target})
		isUrgent = true
	}
	if isUrgent {
		r.checker.Hurry([]string{target.ID})
	}
	waitForFirstCheck(context.Background(), r.checker, *target)
	switch state := r.checker.State(target.ID); {
	case state.Up:
		return wake.Passes
	case !state.Known, errors.Is(r.checker.LastFailure(target.ID), checker.ErrTimeout):
		return wake.Silent
	}
	return wake.Fails
}

// pause ends the checks, and forgets their result.
func (r *readiness) pause() {
	r.assigned = checker.Target{}
	r.checker.Assign(nil)
}

// whyNot returns why the check fails, or "".
func (r *readiness) whyNot() string { return r.checker.State(r.assigned.ID).Why }
