package retry

import (
	"maps"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

const (
	// A kind avoids a backend for a multiple of the time for which it has failed there. So one error moves no
	// request of its kind, a burst moves them for a moment, and a write that hangs moves them until it is served.
	avoidFactor = 4
	maxAvoid    = 30 * time.Second
	testGap     = 2 * time.Second // between the requests that test the backend afterwards
	forgetAfter = time.Minute     // without a failure

	clearAfter   = 100 // successes in a row, after which a rescue says nothing about writes
	failingAfter = 3   // rescues
	minLasting   = time.Second

	// Each rescue adds rescueDebt, and each success takes 1. So the debt grows if over a twentieth needs a rescue.
	rescueDebt = 20
	maxDebt    = 10 * rescueDebt
)

// risk is the strength of the evidence that a backend will fail a request.
type risk int

const (
	noRisk   risk = iota
	unproven      // such requests fail there, but they may fail everywhere
	proven        // by a rescue
)

// failures counts failures that belong together.
type failures struct {
	count       int
	first, last time.Time
}

func (f *failures) add(now time.Time) {
	if f.count == 0 {
		f.first = now
	}
	f.count++
	f.last = now
}

func (f *failures) length() time.Duration    { return f.last.Sub(f.first) }
func (f *failures) isLasting() bool          { return f.length() >= minLasting }
func (f *failures) isOld(now time.Time) bool { return now.Sub(f.last) >= forgetAfter }

// streak has the failures of one kind at one backend, without a success in between.
type streak struct {
	failures
	example Example
	risk    risk
	until   time.Time // the kind avoids the backend

	firstRequest string
	hasSeveral   bool // requests; one write that hangs is recorded again and again
}

// trouble has the recent failures of one backend.
type trouble struct {
	all     failures
	streaks map[outcome.Kind]*streak

	rescues     failures // while there are any, writes avoid the backend
	rescuedKind outcome.Kind
	successes   int // since the last rescue

	// These two are only for findings.
	rescued Example
	debt    int
}

// addFailure counts an attempt as each of its kinds.
func (t *trouble) addFailure(kinds []Attempt, r risk, now time.Time) {
	t.all.add(now)
	for _, a := range kinds {
		s := t.streaks[a.Kind]
		if s == nil {
			s = &streak{example: exampleOf(a), firstRequest: a.Request}
			put(t.streaks, a.Kind, s)
		}
		s.add(now)
		s.hasSeveral = s.hasSeveral || a.Request != s.firstRequest
		s.risk, s.until = max(s.risk, r), now.Add(min(avoidFactor*s.length(), maxAvoid))
	}
}

func (t *trouble) addRescue(kinds []Attempt, now time.Time) {
	t.addFailure(kinds, proven, now)
	t.rescues.add(now)
	t.rescuedKind, t.successes = kinds[0].Kind, 0
	t.rescued, t.debt = exampleOf(kinds[0]), min(t.debt+rescueDebt, maxDebt)
}

func (t *trouble) addSuccess(kinds []Attempt) {
	for _, a := range kinds {
		delete(t.streaks, a.Kind)
	}
	t.successes++
	t.debt = max(t.debt-1, 0)
	if kinds[0].Kind == t.rescuedKind || t.successes >= clearAfter {
		t.rescues = failures{}
	}
}

// expire forgets old failures, and reports whether none is left.
func (t *trouble) expire(now time.Time) bool {
	maps.DeleteFunc(t.streaks, func(_ outcome.Kind, s *streak) bool { return s.isOld(now) })
	if t.rescues.isOld(now) {
		t.rescues = failures{}
	}
	return t.all.isOld(now)
}

// hasRescues reports whether the backend has needed a rescue, and has not recovered. Then all writes avoid it, since no
// repeat could rescue them. t may be nil.
func (t *trouble) hasRescues() bool { return t != nil && t.rescues.count > 0 }

// isFailing reports whether the backend has needed more than a burst of rescues. t may be nil.
func (t *trouble) isFailing() bool {
	return t != nil && t.rescues.count >= failingAfter && t.rescues.isLasting()
}

// riskOf returns the highest risk among the kinds of a request.
func (t *trouble) riskOf(kinds []Attempt, now time.Time) (r risk) {
	if !kinds[0].IsRead && t.hasRescues() {
		return proven
	}
	for _, a := range kinds {
		if s := t.streaks[a.Kind]; s != nil && now.Before(s.until) {
			r = max(r, s.risk)
		}
	}
	return r
}

// beginTest keeps the other requests of these kinds away while one tests the backend.
func (t *trouble) beginTest(kinds []Attempt, now time.Time) {
	for _, a := range kinds {
		if s := t.streaks[a.Kind]; s != nil {
			s.until = now.Add(min(avoidFactor*s.length(), testGap))
		}
	}
}
