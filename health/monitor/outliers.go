package monitor

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
	"github.com/rs/zerolog"
)

// Outliers makes the comparisons that failed visitors start, and asks each outlier until it may return.
// Package outlier holds their state, and comparison.go has the verdicts.
type Outliers struct {
	prober  *Prober
	tracker *outlier.Tracker
	log     zerolog.Logger
	running sync.WaitGroup
}

// NewOutliers returns the judge of the prober's tracker.
func NewOutliers(p *Prober, log zerolog.Logger) *Outliers {
	return &Outliers{prober: p, tracker: p.tracker, log: log}
}

// Run makes comparisons until ctx ends. It also continues the ejections that the tracker has from an earlier process.
func (o *Outliers) Run(ctx context.Context) {
	defer o.running.Wait()
	for _, e := range o.tracker.Ejections() {
		o.running.Go(func() { o.watch(ctx, e) })
	}
	for {
		select {
		case <-ctx.Done():
			return
		case c := <-o.tracker.Comparisons():
			o.running.Go(func() { o.judge(ctx, c) })
		}
	}
}

// judge ends a comparison, and returns when its suspect has visitors again.
func (o *Outliers) judge(ctx context.Context, c *outlier.Comparison) {
	sides, ok := o.prepare(c)
	if !ok {
		o.tracker.Dismiss(c, pauseAfterPass, time.Now())
		return
	}
	failure, pause := sides.compare(ctx)
	if pause > 0 {
		o.tracker.Dismiss(c, pause, time.Now())
		return
	}
	reason := outlier.Reason{Outcome: failure.Outcome, Status: failure.Status}
	if check := sides.suspect.ownCheck; check != nil {
		reason.Path, _, _ = strings.Cut(check.Path, "?") // a query can have a token, and warnings show the reason
	}
	if e := o.tracker.Eject(c, reason, sides.witness.backend, time.Now()); e != nil {
		o.log.Warn().Str("backend", c.Backend.ID).Str("witness", e.Witness).Stringer("why", failure).
			Msg("backend fails requests that another one serves; its visitors go to other backends")
		o.watch(ctx, e)
	}
}

// comparer makes the requests of one comparison.
type comparer struct {
	outliers         *Outliers
	comparison       *outlier.Comparison
	suspect, witness probeRequest
	record           Record // of the suspect
}

// prepare returns false if the suspect has no witness, or if requests to one of the two would show nothing.
func (o *Outliers) prepare(c *outlier.Comparison) (_ *comparer, ok bool) {
	p, page := o.prober, o.prober.pageOf(c.Backend)
	other := o.tracker.Witness(c.Backend, time.Now(), rand.Uint64())
	if other == nil {
		return nil, false
	}
	suspect, isSuspectOn := p.prepare(c.Backend, page, forEjection)
	witness, isWitnessOn := p.prepare(other, page, forEjection)
	state := p.state(c.Backend)
	isCredible := suspect.ownCheck != nil || mayAccuse(state.Trust, time.Since(state.servedAt), c.Slot.Streak().Verdict())
	return &comparer{o, c, suspect, witness, state.Record}, isSuspectOn && isWitnessOn && isCredible
}

// compare returns the suspect's last failure, or a pause until its next comparison if it is no outlier. The later rounds
// begin only when the first has failed or is late, so that a page that is only slow is asked for once.
func (c *comparer) compare(ctx context.Context) (failure Reply, pause time.Duration) {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	results, hasFailed := make(chan round, rounds), make(chan struct{}, rounds)
	begin := func(r probeRequest, after time.Duration) {
		c.outliers.running.Go(func() {
			if loops.Sleep(waiting, after) {
				results <- c.playRound(ctx, r, hasFailed)
			}
		})
	}
	begin(c.suspect, 0)
	again, next := c.suspect, roundGap
	again.isUnshared = true
	select {
	case first := <-results:
		if pause := first.dismissal(c.comparison.Stands()); pause > 0 {
			return Reply{}, pause
		}
		results <- first
	case <-hasFailed:
	case <-ctx.Done():
	case <-time.After(c.suspect.lateAfter()):
		if next = 0; !c.askWitness(ctx) {
			return Reply{}, pauseInDoubt
		}
		if isSilent := c.comparison.Cause.ByWait && len(results) == 0; isSilent {
			c.comparison.Fail(true)
		}
	}
	for i := range rounds - 1 {
		begin(again, next+time.Duration(i)*roundGap)
	}
	return c.awaitRounds(ctx, results)
}

func (c *comparer) awaitRounds(ctx context.Context, results <-chan round) (failure Reply, pause time.Duration) {
	for range rounds {
		select {
		case <-ctx.Done():
			return Reply{}, pauseInDoubt
		case r := <-results:
			if pause := r.dismissal(c.comparison.Stands()); pause > 0 {
				return Reply{}, pause
			}
			failure = r.suspect
		}
	}
	return failure, 0
}

// playRound asks the suspect. After a failure it holds new visitors, sends to hasFailed, and asks the witness.
func (c *comparer) playRound(ctx context.Context, r probeRequest, hasFailed chan<- struct{}) round {
	reply := c.outliers.askWithin(ctx, r, r.roundTime(), nil)
	if c.outliers.prober.excuses(r.backend, reply) {
		reply.Outcome = outcome.NoData
	}
	if !reply.accuses() {
		return round{suspect: reply}
	}
	c.comparison.Fail(reply.mayBeLoad())
	hasFailed <- struct{}{}
	return round{reply, c.askWitness(ctx)}
}

func (c *comparer) askWitness(ctx context.Context) (hasPassed bool) {
	reply := c.outliers.askWithin(ctx, c.witness, c.witness.roundTime()/2, nil)
	return witnessPasses(reply, c.witness.page, c.record)
}

// askWithin returns a timeout if the reply takes longer than limit. The request goes on then, so that a late pass
// raises the backend's usual time. It returns NoData if stop is closed first.
func (o *Outliers) askWithin(ctx context.Context, r probeRequest, limit time.Duration, stop <-chan struct{}) Reply {
	replies := make(chan Reply, 1)
	o.running.Go(func() { replies <- o.prober.ask(ctx, r) })
	select {
	case reply := <-replies:
		return reply
	case <-stop:
		return Reply{Outcome: outcome.NoData}
	case <-time.After(limit):
		return Reply{Outcome: outcome.Timeout}
	}
}

// watch returns when an ejection has ended. If ctx ends first, the ejection stays for a successor.
func (o *Outliers) watch(ctx context.Context, e *outlier.Ejection) {
	needed := o.prober.state(e.Backend).returned.passesNeeded(e.Since)
	failure := o.awaitRecovery(ctx, e, needed)
	if ctx.Err() != nil {
		return
	}
	if !e.IsDisproved() {
		failure = nil
	}
	o.prober.noteReturn(e, lastReturn{time.Now(), needed}, failure)
	o.tracker.Readmit(e, time.Now())
	o.log.Info().Str("backend", e.Backend.ID).Bool("served_visitor", e.IsDisproved()).Msg("backend is no longer ejected as an outlier")
}

// awaitRecovery returns when the outlier has passed often enough in a row, when it lacks / like its witness, when the
// prober is off for it, or when the ejection has ended otherwise. If its last request for / has failed, it returns that reply.
func (o *Outliers) awaitRecovery(ctx context.Context, e *outlier.Ejection, needed int) (failure *Reply) {
	missing := 0 // replies in a row with 400 or 404
	for passes := 0; passes < needed; {
		e.SetUntil(time.Now().Add(time.Duration(needed-passes) * passGap))
		select {
		case <-ctx.Done():
			return nil
		case <-e.Ended():
			return failure
		case <-time.After(passGap):
		}
		b, exists := o.prober.router.Snapshot().Backend(e.Backend.ID)
		if !exists {
			return nil
		}
		r, isOn := o.prober.prepare(b, o.prober.pageOf(b), forEjection)
		if !isOn {
			return nil
		}
		reply := o.askWithin(ctx, r, r.roundTime(), e.Ended())
		if missing++; r.ownCheck != nil || !reply.IsMissing() {
			missing = 0
		} else if missing%needed == 0 && o.witnessGives(ctx, r, reply.Status) {
			return nil
		}
		switch {
		case reply.isFromLimiter(o.prober.state(b).Record):
			failure = nil
		case reply.Outcome == outcome.Served:
			passes, failure = passes+1, nil
		case reply.Outcome == outcome.NoData:
		case r.ownCheck == nil:
			passes, failure = 0, &reply
		default:
			passes = 0
		}
	}
	return nil
}

// witnessGives reports whether the witness responds to an outlier's request with this status, as when a new version
// of the app has no home page.
func (o *Outliers) witnessGives(ctx context.Context, r probeRequest, status int) bool {
	other := o.tracker.Witness(r.backend, time.Now(), rand.Uint64())
	if other == nil {
		return false
	}
	witness, isOn := o.prober.prepare(other, r.page, forEjection)
	return isOn && o.askWithin(ctx, witness, witness.roundTime(), nil).Status == status
}
