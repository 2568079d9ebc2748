package loops

import (
	"sync"
	"sync/atomic"
	"time"
)

// This file lets the periodic tasks of a process run at the same moments, and less often while
// the process is idle. It then wakes up a few times a second, not once for each task: waking up
// costs more CPU time than most of the tasks do.
//
//	ticker := loops.NewTicker(250 * time.Millisecond) // once a second in an idle process
//	loops.KeepActive()                                // there is work: every task has its own interval for a while

const (
	idleInterval = time.Second     // shortest interval in an idle process
	activeTime   = 5 * time.Second // after KeepActive
)

// start is different in each process, so that the processes of one machine do not all wake up
// at once.
var start = time.Now()

var (
	lastActive atomic.Int64 // time of the last call of KeepActive, as time since start

	mu      sync.Mutex
	tickers = map[*Ticker]bool{} // those that run
)

// KeepActive makes the process active for the next five seconds. If it was idle, tickers with an
// interval of less than a second tick within their interval.
func KeepActive() {
	wasIdle := isIdle()
	lastActive.Store(int64(time.Since(start)))
	if !wasIdle {
		return
	}
	mu.Lock()
	defer mu.Unlock()
	for t := range tickers {
		if t.interval < idleInterval {
			t.timer.Reset(UntilTick(t.interval))
		}
	}
}

func isIdle() bool { return time.Since(start)-time.Duration(lastActive.Load()) > activeTime }

// UntilTick returns the time until the next common moment of all tasks with this interval: more
// than 0 and at most the interval.
func UntilTick(interval time.Duration) time.Duration {
	return interval - (time.Since(start)%interval+interval)%interval
}

// NextTick is UntilTick, but in an idle process with an interval of at least a second.
func NextTick(interval time.Duration) time.Duration {
	if isIdle() {
		interval = max(interval, idleInterval)
	}
	return UntilTick(interval)
}

// Ticker is like time.Ticker, but its ticks come at the common moments, and at most once a second
// in an idle process. The first one may come sooner than after the interval.
type Ticker struct {
	C <-chan time.Time

	interval time.Duration
	timer    *time.Timer // guarded by mu
}

// NewTicker returns a ticker. Call Stop when it is not needed any more.
func NewTicker(interval time.Duration) *Ticker {
	c := make(chan time.Time, 1)
	t := &Ticker{C: c, interval: interval}
	mu.Lock()
	defer mu.Unlock()
	tickers[t] = true
	t.timer = time.AfterFunc(NextTick(interval), func() {
		select {
		case c <- time.Now():
		default: // the last tick has not been received yet
		}
		mu.Lock()
		defer mu.Unlock()
		if tickers[t] {
			t.timer.Reset(NextTick(interval))
		}
	})
	return t
}

// Stop ends the ticks. It does not close the channel.
func (t *Ticker) Stop() {
	mu.Lock()
	defer mu.Unlock()
	delete(tickers, t)
	t.timer.Stop()
}
