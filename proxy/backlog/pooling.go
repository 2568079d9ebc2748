package backlog

import "time"

// This file decides when pooled connections must make room for those in the listen queue of an app.
//
// Some servers, such as Apache's prefork, give each open connection a worker. If the POP pools all of those, new
// connections wait although the workers are idle. Closing whenever a queue stands would harm other servers: a busy
// Node accepts one connection in each turn of its loop, and lives on the pooled ones.
//
// So a PoolRule needs evidence. The caller runs trials: after a response, it checks whether a queue stands still for
// PoolTrialTime. An app that stalls fails a trial too, so the PoolRule also needs a sign that the app had time to accept.
//
// The pools of other POPs stay open, because a link cannot tell an idle connection from a pause in a response.

// A trial ends before a connection leaves the pool, because the app accepts when one is closed.
const (
	PoolTrialDelay = 50 * time.Millisecond // from a response to its trial; the responses in between share that trial
	PoolTrialTime  = 500 * time.Millisecond
)

const (
	lookEvery     = 100 * time.Millisecond
	evidenceLasts = 10 * time.Minute

	// If the queue never gets empty for this time, the closing may be the cause. So the evidence is dropped. If it
	// returns within the same time, it is confirmed, and is not dropped again.
	doubtAfter = 3 * time.Second
)

// PoolRule is the state of one listener. The zero value has no evidence.
type PoolRule struct {
	starvesUntil time.Time
	isConfirmed  bool
	doubtedAt    time.Time
	queuedSince  time.Time // zero if the last look found no queue
	nextLook     time.Time

	trialAt        time.Time // when the last planned trial begins
	failedAt       time.Time // the first failed trial since the app last accepted
	acceptedByThen int
}

// Starves reports whether no connection may be pooled while others wait.
func (r *PoolRule) Starves(now time.Time) bool { return now.Before(r.starvesUntil) }

// PlanTrial is called at the end of a response. It reports whether the caller must begin a trial after PoolTrialDelay.
func (r *PoolRule) PlanTrial(now time.Time) bool {
	if now.Before(r.trialAt) {
		return false
	}
	r.trialAt = now.Add(PoolTrialDelay)
	return true
}

// WantsLook reports whether the end of a response needs a look while the rule has evidence. mayQueue tells that a
// connection of the POP may be in the listen queue.
func (r *PoolRule) WantsLook(mayQueue bool, now time.Time) bool {
	return mayQueue || !now.Before(r.nextLook) // a health check may wait too
}

// Look takes the number of connections that wait for the app at the end of a response.
func (r *PoolRule) Look(waiting int, now time.Time) {
	r.nextLook = now.Add(lookEvery)
	switch {
	case waiting == 0:
		r.queuedSince = time.Time{}
	case r.queuedSince.IsZero():
		r.queuedSince = now
	case now.Sub(r.queuedSince) > doubtAfter && !r.isConfirmed:
		r.starvesUntil, r.doubtedAt = time.Time{}, now
	}
}

// FailTrial records that the queue has stood still for a whole trial. accepted is a number that grows when the app
// accepts, and hasIdle tells that a pooled connection is idle.
func (r *PoolRule) FailTrial(accepted int, hasIdle bool, now time.Time) {
	if r.failedAt.IsZero() || accepted != r.acceptedByThen {
		r.failedAt, r.acceptedByThen = now, accepted
	}
	hasRespondedSince := now.Sub(r.failedAt) > PoolTrialDelay+PoolTrialTime // a later response has planned this trial
	if (hasIdle || hasRespondedSince) && !r.Starves(now) {
		r.starvesUntil, r.isConfirmed = now.Add(evidenceLasts), now.Sub(r.doubtedAt) < doubtAfter
		r.queuedSince = time.Time{}
	}
}
