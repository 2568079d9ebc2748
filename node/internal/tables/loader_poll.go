package tables

import (
	"context"
	"errors"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// telemetryInterval is the minimum time between two writes of telemetry to the database.
const telemetryInterval = time.Second

// readBudget lets a few changes in a row act at once, while constant changes leave the processor to clients.
func readBudget() loops.Budget {
	return loops.Budget{Share: 5, Burst: 2 * time.Second, MaxPause: time.Second}
}

// Run refreshes the snapshot after every change of the database, until ctx ends. A verifier
// also compares all rows with the snapshot, in case a change was missed: at most once in each reload interval.
func (l *Loader) Run(ctx context.Context, reload time.Duration) {
	polling := poller{loader: l, budget: readBudget(), verifier: verifier{loader: l, interval: reload, next: time.Now().Add(reload)}}
	defer polling.verifier.end()
	l.Signal() // the first snapshot is older than some parts of the POP that use it
	notices, stop := l.notices()
	noticesAll := l.store.NoticesAll()
	defer func() { stop() }()
	var schedule pollSchedule
	timer := time.NewTimer(activePollInterval)
	defer timer.Stop()
	for {
		var now time.Time
		isFollowUp := false
		select {
		case <-ctx.Done():
			return
		case <-l.wakeup:
			polling.changed = true
			now = time.Now()
			loops.KeepActive()
		case reportedAt, open := <-notices:
			if !open {
				notices = nil
			}
			now = time.Now()
			if wait := schedule.onNotify(reportedAt, now); wait > 0 {
				timer.Reset(wait)
				continue
			}
		case now = <-l.store.FollowUp():
			isFollowUp = true
		case now = <-timer.C:
		}
		polling.verifier.isWatched = notices != nil && noticesAll
		committed := l.store.CommittedAt() // the poll sees all that was written before
		l.loop.Begin()
		l.polls.Begin(time.Now())
		err := polling.poll(ctx, now)
		l.polls.End(time.Now())
		l.loop.End()
		if ctx.Err() != nil {
			return
		}
		if recovered := l.setFailure(err); recovered { // the file may be in another directory of the same name
			stop()
			notices, stop = l.notices()
			noticesAll = l.store.NoticesAll()
		}
		result := pollResult{failed: err != nil, pending: polling.changed || polling.localChanges, notices: notices != nil,
			took: time.Since(now), committed: committed}
		wait := schedule.onPolled(time.Now(), result)
		if wait == idlePollInterval {
			wait = loops.UntilTick(idlePollInterval)
			if noticesAll {
				wait = loops.NextTick(idlePollInterval)
			}
		}
		if isFollowUp && now.Sub(committed) < pollAfterOwnCommit/2 { // a later commit has not moved it
			wait = min(wait, pollAfterOwnCommit)
		}
		if err == nil && !polling.yieldUntil.IsZero() {
			wait = min(wait, time.Until(polling.yieldUntil))
		}
		if polling.verifier.running() {
			wait = 0
		}
		timer.Reset(wait)
	}
}

// notices returns a channel with the times of the kernel's reports of writes, or nil if the kernel
// reports none.
func (l *Loader) notices() (times <-chan time.Time, stop func()) {
	if l.noNotices {
		return make(chan time.Time), func() {}
	}
	notices, stop, err := l.store.Notices()
	if err != nil {
		l.log.Debug().Err(err).Msg("cannot watch the routing database for changes, polling instead")
		return nil, func() {}
	}
	return arrivalTimes(notices), stop
}

// arrivalTimes returns a channel that holds the time of the latest notice, and is closed after notices. The report of
// this POP's own checkpoint often waits for the end of a poll. Without its time it would look like another program's write.
func arrivalTimes(notices <-chan struct{}) <-chan time.Time {
	times := make(chan time.Time, 1)
	go func() {
		defer close(times)
		for range notices {
			select {
			case <-times:
			default:
			}
			times <- time.Now()
		}
	}()
	return times
}

// poller is the state that Run keeps between polls.
type poller struct {
	loader       *Loader
	verifier     verifier
	budget       loops.Budget
	commits      uint64    // sqlite.Commits.All at the last poll
	changed      bool      // the tables have changed since the last read
	localChanges bool      // some writes to this file are not replicated yet
	unsettled    bool      // the tables have changed since the last call of Settle
	yieldUntil   time.Time // zero unless the last poll has left the write lock to another program
	retryLocal   time.Time // earliest time for another try after TakeLocalChanges failed
	telemetryAt  time.Time // when telemetry was last written
}

// poll checks once whether the database has changed, and processes the changes.
func (p *poller) poll(ctx context.Context, now time.Time) error {
	ctx = loops.WithProgress(ctx, &p.loader.loop)
	isUrgent := p.loader.urgent.Swap(false)
	commits := p.loader.store.Commits()
	changed, err := p.loader.store.Poll(ctx)
	if changed || commits.All != p.commits {
		loops.KeepActive()
		p.unsettled, p.commits = true, commits.All
	}
	p.changed = p.changed || changed || commits.All != p.loader.readCommits.Load() || p.loader.Err() != nil
	p.localChanges = p.localChanges || changed || commits.Local != p.loader.sentCommits.Load()
	p.yieldUntil = time.Time{}
	mayTakeChanges := err == nil && p.localChanges && p.loader.replication != nil && !now.Before(p.retryLocal)
	if mayTakeChanges && (isUrgent || !p.yield(ctx)) {
		p.takeAllLocalChanges(ctx, now)
	}
	loops.Step(ctx)
	if err == nil {
		err = p.read(ctx, now)
	}
	if errors.Is(err, errPartial) {
		p.changed = true
		p.verifier.end()
	} else if err != nil {
		if p.verifier.running() || p.verifier.due(now) {
			p.verifier.end()
			p.loader.store.Reopen() // the file may be good and only this connection broken
		}
		return err
	}
	loops.Step(ctx)
	if !p.yieldUntil.IsZero() {
		return nil // telemetry and checkpoints take the write lock too
	}
	if now.Sub(p.telemetryAt) >= telemetryInterval {
		p.telemetryAt = now
		p.loader.WriteTelemetry(ctx, now)
	}
	loops.Step(ctx)
	changed, p.unsettled = p.unsettled, false
	return p.loader.store.Settle(ctx, changed, now)
}

// yield reports whether this poll leaves the write lock to another program, and sets yieldUntil if so.
func (p *poller) yield(ctx context.Context) bool {
	wait := p.loader.store.Yield(ctx)
	if wait > 0 {
		p.yieldUntil = time.Now().Add(wait)
	}
	return wait > 0
}

// read refreshes the snapshot if the tables have changed and the budget allows it. It also begins or
// continues a verification. After a failure it reads at once: "readable again" must mean that the snapshot
// is current.
func (p *poller) read(ctx context.Context, now time.Time) (err error) {
	switch began := time.Now(); {
	case p.verifier.due(now) && p.verifier.mayFindChange(now):
		err = p.verifier.begin(ctx, p.changed)
		p.changed = err != nil
	case p.changed && (p.budget.Allows(began) || p.loader.Err() != nil):
		err = p.loader.refreshIfChanged(ctx)
		p.changed = err != nil
		p.budget.Spend(began, time.Now())
	}
	if err != nil || !p.verifier.running() {
		return err
	}
	return p.verifier.step(ctx)
}

// takeAllLocalChanges replicates all that was written to this file. Its errors do not stop
// reading and routing, and TakeLocalChanges reports them itself.
func (p *poller) takeAllLocalChanges(ctx context.Context, now time.Time) {
	for {
		more, err := p.loader.takeLocalChanges(ctx)
		if errors.Is(err, sqlite.ErrUntimed) {
			return // resolved by the first exchange with another POP
		}
		if err != nil {
			p.retryLocal = now.Add(RetryInterval)
			return
		}
		if !more {
			p.localChanges = false
			return
		}
		p.changed = true
	}
}
