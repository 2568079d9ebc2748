package monitor

import (
	"cmp"
	"net/http"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

const (
	trialInterval    = time.Hour
	firstTrialRetry  = 500 * time.Millisecond // after a failed trial; it doubles up to trialInterval
	probation        = 10 * time.Second       // in which visitors decide on a backend that has not passed
	servedPerFailure = 10                     // visitors, from which a backend works
)

// trust says what a failed probe of a backend means.
type trust uint8

const (
	untried    trust = iota
	passed           // the backend has passed a probe, so a failure means that something has changed
	misleading       // it serves visitors and fails probes, as with a filter for bots
	doubted          // it has served a visitor while it was an outlier, but maybe only a simple request
)

// Record has the results of the trials of one backend. Later versions read it, so fields keep their names and types.
type Record struct {
	Endpoint string // that the record is about
	Trust    trust
	Status   int           // with which it has passed
	Took     time.Duration // of its last pass
	Cause    string        // why it is misleading

	NextTrial    time.Time
	FailedTrials int       // in a row
	FailsSince   time.Time // of the first of these
}

// visits are numbers of visitors at one backend.
type visits struct{ served, homePages, failed uint32 }

func (v visits) since(earlier visits) visits {
	return visits{v.served - earlier.served, v.homePages - earlier.homePages, v.failed - earlier.failed}
}

// contradict reports whether the visitors have got what a probe has not. An app without its database still serves
// files and redirects, so only / counts if visitors get that page itself.
func (v visits) contradict(failure Reply, page Page) bool {
	proofs := v.served - v.homePages
	if page.isServedItself(failure) {
		proofs = v.homePages
	}
	return proofs > 0 && v.failed <= v.served/servedPerFailure
}

// IsMissing reports whether the status is 400 or 404. Unlike 401 and 403, a lack of a login does not explain these.
func (r Reply) IsMissing() bool { return isMissing(r.Status) }

func isMissing(status int) bool {
	return status == http.StatusBadRequest || status == http.StatusNotFound
}

// judge turns a 400 or 404 for / into a failure if the backend has given a better status before.
func (r Record) judge(reply Reply) Reply {
	hasPassed := r.Trust == passed || r.Trust == doubted
	if reply.IsMissing() && hasPassed && !isMissing(r.Status) {
		reply.Outcome = outcome.Rejected
	}
	return reply
}

// afterProbe returns the record after any probe of /. Only a trial can make a refusal the usual status.
func (r Record) afterProbe(reply Reply) Record {
	switch {
	case reply.Outcome != outcome.Served:
	case reply.Status < http.StatusBadRequest:
		return Record{Endpoint: r.Endpoint, Trust: passed, Status: reply.Status, Took: reply.took, NextTrial: r.NextTrial}
	default:
		r.Took = reply.took
	}
	return r
}

// afterTrial returns the record after a trial. sinceLast are the visitors since the trial before it began. One failure
// proves nothing, because an outage may have begun just then.
func (r Record) afterTrial(reply Reply, sinceLast visits, page Page, now time.Time) Record {
	switch {
	case reply.Outcome == outcome.Served:
		return Record{Endpoint: r.Endpoint, Trust: passed, Status: reply.Status, Took: reply.took, NextTrial: now.Add(trialInterval)}
	case reply.Outcome == outcome.ConnectFailed:
		r.NextTrial = now.Add(minProbeTime)
	case r.Trust == misleading, r.FailedTrials > 0 && sinceLast.contradict(reply, page):
		return r.asMisleading(reply, now)
	default:
		r.NextTrial = now.Add(loops.BackoffAfter(r.FailedTrials, firstTrialRetry, trialInterval))
		r.FailedTrials, r.FailsSince = r.FailedTrials+1, cmp.Or(r.FailsSince, now)
	}
	return r
}

func (r Record) asMisleading(failure Reply, now time.Time) Record {
	return Record{Endpoint: r.Endpoint, Trust: misleading, Cause: failure.String(), NextTrial: now.Add(trialInterval)}
}

// afterDisproof returns the record of an outlier that fails probes and has served a visitor. If that visitor got /, the
// backend misleads, unless a trial finds that it has just recovered. Otherwise its next visitors must decide.
func (r Record) afterDisproof(failure Reply, gotHome bool, now time.Time) Record {
	if gotHome && !failure.isRedirected {
		r = r.asMisleading(failure, now)
		r.NextTrial = now
		return r
	}
	r.Trust, r.FailedTrials, r.FailsSince, r.NextTrial = doubted, 1, now, now.Add(probation)
	return r
}
