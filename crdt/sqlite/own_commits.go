package sqlite

import (
	"sync/atomic"
	"time"
)

// Poll and Notices are about other programs. A store tells of its own transactions by counting them, so a writer can
// pass its change on at once, and wakes no other goroutine.

// followUpDelay is the time from a commit to the value on FollowUp.
const followUpDelay = 50 * time.Millisecond

// Commits are the numbers of a store's transactions, without those of telemetry.
type Commits struct {
	All   uint64
	Local uint64 // those that may have left something for Fold
}

// ownCommits counts the transactions of a store, and schedules the poll that follows them. It is safe for concurrent use.
type ownCommits struct {
	all, local atomic.Uint64
	lastAt     atomic.Pointer[time.Time]
	isRecorded atomic.Bool // the latest Write has made its records

	watcher    atomic.Pointer[noticeSwitch] // nil without Notices
	followUp   *time.Timer
	isFollowed atomic.Bool // followUp runs, and there was no Poll since its start
}

// noticeSwitch turns the notices of writes to the log off and on.
type noticeSwitch func(on bool)

// mute stops the notices for a commit. It must be called with the write lock of the file, and unmute after the commit.
func (o *ownCommits) mute() (unmute func()) {
	notices := o.watcher.Load()
	if notices == nil {
		return func() {}
	}
	(*notices)(false)
	return func() {
		(*notices)(true)
		if !o.isFollowed.Swap(true) {
			o.followUp.Reset(followUpDelay)
		}
	}
}

// Commits returns the numbers so far. Each rises after its commit.
func (s *Store) Commits() Commits { return Commits{s.own.all.Load(), s.own.local.Load()} }

// WroteRecords reports whether the latest Write has made its records itself, so that Fold has only to return them.
func (s *Store) WroteRecords() bool { return s.own.isRecorded.Load() }

// FollowUp returns a channel that has a value soon after a commit of this store. Call Poll then: another program's
// write gets no notice if it falls between the end of the commit and the return of the notices. It is for one receiver.
func (s *Store) FollowUp() <-chan time.Time { return s.own.followUp.C }

// CommittedAt returns when this store last wrote to the file, or the zero time. Writers take turns,
// so what other programs began to write before that time is visible or undone.
func (s *Store) CommittedAt() time.Time {
	if at := s.own.lastAt.Load(); at != nil {
		return *at
	}
	return time.Time{}
}
