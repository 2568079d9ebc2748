package failures

import (
	"context"
	"time"

	"github.com/edgeproxy/edgeproxy/health/monitor"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

const (
	minRoundInterval = 10 * time.Second
	maxRoundInterval = time.Minute
	outageRounds     = 2               // that must fail
	countLag         = 2 * time.Second // by which a Site may date a failure earlier than the counts do
	tickJitter       = 500 * time.Millisecond
)

// HomeChecker asks the backends of an app for its home page.
type HomeChecker interface {
	// CheckHome makes one round.
	CheckHome(ctx context.Context, page monitor.Page) monitor.HomeResult
}

// homeWatch decides when the POP asks for the home page of one app, and what the replies mean.
type homeWatch struct {
	home     outcome.Home
	failedAt time.Time // of the last visitor that has failed since the last round began
	waitedAt time.Time // of the last visitor that has waited in vain

	started time.Time               // of the last round
	result  chan monitor.HomeResult // nil unless a round runs
}

// addVisitors takes the visitors of the last second.
func (w *homeWatch) addVisitors(c outcome.Counts, now time.Time) {
	if c.FailedByApp() > 0 {
		w.failedAt = now
	}
	if c[outcome.Timeout]+c[outcome.Slow]+c[outcome.Stuck] > 0 {
		w.waitedAt = now
	}
}

// update takes the site's present Home and the result of a round. It returns the beginning of an outage that is now
// over, or the zero time.
func (w *homeWatch) update(home outcome.Home) (began time.Time) {
	if w.isDown() && home.Served.After(w.home.Served) {
		began = w.home.Check.Since
	}
	w.home = home
	select {
	case result := <-w.result:
		w.result = nil
		if isCurrent := w.isOpen() && !home.Served.After(w.started); isCurrent {
			return w.apply(result)
		}
	default:
	}
	return began
}

func (w *homeWatch) apply(result monitor.HomeResult) (began time.Time) {
	check := &w.home.Check
	switch judgeRound(result, w.home, w.waitedAt) {
	case pageWorks:
		if check.Rounds > 0 {
			began = check.Since
		}
		*check = outcome.HomeCheck{}
	case cannotTell:
		*check = outcome.HomeCheck{}
	case askAgain:
		check.Rounds++
	case pageFails:
		check.Rounds++
		check.Failed++
		check.Reason, check.Status = result.Outcome.String(), 0
		if result.Outcome == outcome.Rejected {
			check.Reason, check.Status = outcome.ByApp, result.Status
		}
	}
	return began
}

// roundVerdict is what one round shows.
type roundVerdict uint8

const (
	pageWorks  roundVerdict = iota
	pageFails               // the round counts towards an outage
	askAgain                // it neither begins nor ends an outage
	cannotTell              // further rounds would show nothing either
)

// judgeRound returns the verdict on a round. home has the state of the checks before it.
func judgeRound(result monitor.HomeResult, home outcome.Home, waitedAt time.Time) roundVerdict {
	since := home.Check.Since
	hasWaited := waitedAt.After(since) || home.FailedLate.After(since)
	mayBeSlow := result.Outcome == outcome.Timeout && !hasWaited
	// A trial has failed before any visitor did, and scanners fail only at pages that were never served.
	failedEarlier := !result.TrialsFailSince.IsZero() && since.Sub(result.TrialsFailSince) > tickJitter
	mayBeFiltered := failedEarlier && !hasWaited && !home.KnownPageFailed.After(since)
	switch {
	case result.IsOff:
		return cannotTell
	case result.Outcome == outcome.ConnectFailed: // the health checks tell of that
		return askAgain
	case result.IsUntried && result.IsMissing(): // the app may always give probes that status
		return askAgain
	case result.Outcome == outcome.Served:
		return pageWorks
	case !mayBeSlow && !mayBeFiltered:
		return pageFails
	case home.Check.Failed > 0:
		return askAgain
	}
	return cannotTell
}

func (w *homeWatch) isOpen() bool { return !w.home.Check.Since.IsZero() }
func (w *homeWatch) isDown() bool { return w.home.Check.Failed >= outageRounds }

// openAfterFailure begins the checks if a visitor has failed lately, and none has got the page since.
func (w *homeWatch) openAfterFailure(now time.Time) {
	hasFailed := w.failedAt.After(w.home.Served) && now.Sub(w.failedAt) <= longWindow
	if hasFailed && !w.isOpen() {
		w.home.Check.Since = w.failedAt.Add(-countLag)
	}
}

// isDue reports whether a round must begin. The interval is a tenth of the outage's length.
func (w *homeWatch) isDue(now time.Time) bool {
	interval := min(max(now.Sub(w.home.Check.Since)/10, minRoundInterval), maxRoundInterval)
	return w.isOpen() && w.result == nil && now.Sub(w.started) >= interval
}

// startRound returns the channel for the round's result.
func (w *homeWatch) startRound(now time.Time) chan<- monitor.HomeResult {
	w.result, w.started, w.failedAt = make(chan monitor.HomeResult, 1), now, time.Time{}
	return w.result
}
