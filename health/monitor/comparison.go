package monitor

import (
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// This file has the verdicts of outlier ejection. They need no clock and no I/O.

const (
	rounds       = 3 // in which the suspect must fail and the witness pass
	roundGap     = 500 * time.Millisecond
	minRoundTime = 2 * time.Second

	pauseAfterPass = time.Second     // until the next comparison of the backend
	pauseInDoubt   = 5 * time.Second // the same, if the comparison has shown nothing
	pauseFactor    = 10              // times the time of a passed probe, so that probes take under a tenth of a worker

	passGap                 = time.Second // between two requests to an outlier
	firstPasses, mostPasses = 3, 48       // in a row, after which an outlier returns
	relapseWithin           = 5 * time.Minute
)

// roundTime is how long a comparison waits for the suspect. A witness has half of its own.
func (r probeRequest) roundTime() time.Duration { return max(minRoundTime, slowFactor*r.usual) }

// mayAccuse reports whether failed requests for / say something about a backend, which may fail only those of the POP.
// streak is the verdict on its latest visitors, in which a stranger counts once.
// So a backend that has never passed must first fail four clients.
func mayAccuse(t trust, sinceServed time.Duration, streak outcome.Outcome) bool {
	switch t {
	case passed:
		return true
	case doubted:
		return streak != outcome.Served
	case untried:
		return streak != outcome.Served && sinceServed >= probation
	}
	return false
}

// accuses reports whether a reply of the suspect counts towards an ejection. With Retry-After it fails on purpose.
func (r Reply) accuses() bool {
	failsByAccident := r.Outcome == outcome.ServerError && !r.hasRetryAfter
	return failsByAccident || r.Outcome == outcome.Timeout || r.Outcome == outcome.Closed
}

// mayBeLoad reports whether an overload or a rate limit would cause the same failure.
func (r Reply) mayBeLoad() bool {
	return r.Outcome != outcome.ServerError || r.Status == http.StatusServiceUnavailable
}

// isFromLimiter reports whether a rate limiter has responded in place of the app. A backend that always gives the POP
// that status shows by it that it works.
func (r Reply) isFromLimiter(usual Record) bool {
	return r.Status == http.StatusTooManyRequests && usual.Status != r.Status
}

// witnessPasses reports whether a reply shows that the witness can take the suspect's visitors. It must not refuse a
// page that they have got, unless the suspect has done the same while it worked, as with a login.
func witnessPasses(reply Reply, page Page, suspect Record) bool {
	refuses := reply.Status >= http.StatusBadRequest && page.wasServed() && reply.Status != suspect.Status
	return reply.Outcome == outcome.Served && !refuses
}

// round is the result of one request to the suspect, and after a failure of one to the witness.
type round struct {
	suspect       Reply
	witnessPassed bool
}

// dismissal returns the pause until the next comparison if a round ends this one, and otherwise 0.
// stands means that no visitor has contradicted the suspect's failures.
func (r round) dismissal(stands bool) time.Duration {
	switch {
	case r.suspect.Outcome == outcome.Served:
		return max(pauseAfterPass, pauseFactor*r.suspect.took)
	case !r.suspect.accuses(), !r.witnessPassed:
		return pauseInDoubt
	case !stands:
		return pauseAfterPass
	}
	return 0
}

// lastReturn describes the end of a backend's last ejection.
type lastReturn struct {
	at     time.Time
	passes int // that it needed
}

// passesNeeded returns how often in a row an outlier must pass. Each relapse doubles that.
func (r lastReturn) passesNeeded(ejected time.Time) int {
	if ejected.Sub(r.at) > relapseWithin {
		return firstPasses
	}
	return min(2*r.passes, mostPasses)
}
