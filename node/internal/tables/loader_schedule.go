package tables

import "time"

// Intervals of the polls that ask the database whether it has changed. A poll costs a few
// microseconds and a wakeup of the CPU. While the kernel reports writes to the file, idle
// polls are rare. After a report they are frequent for a moment, and the first one comes at
// once, because a commit ends a little after its last byte was written. Then they become
// rarer, each after a quarter of the time since the report: a commit that a slow disk delays is
// found after at most that share of its own time. What the kernel does not report, such as a
// write by another machine, is found within idlePollInterval.
const (
	activePollInterval = 10 * time.Millisecond
	idlePollInterval   = 250 * time.Millisecond
	pollFirst          = time.Millisecond
	activeWindow       = 100 * time.Millisecond
)

// A report that comes before the end of this POP's own commit or checkpoint, or up to noticeDelay after it, needs no
// frequent polls. The first one comes after pollAfterOwnCommit, in case it was about another program's write.
const (
	noticeDelay        = 3 * time.Millisecond
	pollAfterOwnCommit = 50 * time.Millisecond
)

// RetryInterval is the pause after a database could not be read, even if the kernel reports
// writes: opening a broken database writes files beside it.
const RetryInterval = 250 * time.Millisecond

// pollSchedule decides when to poll the database next. It has no clock and does not wait.
type pollSchedule struct {
	began      time.Time // the first report after a pause: the start of a commit, or of constant writes
	lastPoll   time.Time // when the last poll ended
	pollTook   time.Duration
	reportedAt time.Time // when the kernel last reported a write
	lastNotice time.Time // when that report was handled, which is later if a poll was running
	failed     bool      // the last poll failed
}

// interval returns the time from the last poll to the next one while the database is written.
func (p *pollSchedule) interval() time.Duration {
	return min(max(p.lastPoll.Sub(p.began)/4, pollFirst), activePollInterval)
}

// onNotify is called when the kernel reports a write. It returns how long to wait before
// the next poll, because there may be thousands of writes. 0 or less means poll now.
func (p *pollSchedule) onNotify(reportedAt, now time.Time) time.Duration {
	if now.Sub(p.lastNotice) > activePollInterval+p.pollTook { // reports wait during a poll
		p.began = now
	}
	p.reportedAt, p.lastNotice = reportedAt, now
	if p.failed {
		return RetryInterval - now.Sub(p.lastPoll)
	}
	return p.interval() - now.Sub(p.lastPoll)
}

// pollResult is the result of a poll.
type pollResult struct {
	failed  bool // the database cannot be read
	pending bool // a change has not been read or taken over yet
	notices bool // the kernel reports writes

	took      time.Duration
	committed time.Time // end of this POP's last commit before the poll
}

// onPolled is called after each poll. It returns how long to wait before the next poll,
// unless the kernel reports a write before.
func (p *pollSchedule) onPolled(now time.Time, o pollResult) time.Duration {
	p.lastPoll, p.pollTook, p.failed = now, o.took, o.failed
	switch {
	case o.failed:
		return RetryInterval
	case o.notices && !o.pending && p.reportedAt.Before(o.committed.Add(noticeDelay)):
		return max(4*min(now.Sub(p.lastNotice), idlePollInterval/4), pollAfterOwnCommit)
	case o.notices && !o.pending && now.Sub(p.lastNotice) > activeWindow:
		return min(now.Sub(p.lastNotice)/4, idlePollInterval)
	}
	return p.interval()
}
