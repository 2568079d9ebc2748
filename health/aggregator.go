package health

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// Verdict is the result of one POP's checks of one backend.
type Verdict struct {
	POP   string
	Up    bool
	Since time.Time // time of the last change between up and down, by this POP's clock
	Why   string    // reason of the failure; "" if Up
}

// Lease is the time for which the verdicts of a POP count after its last report. They are kept longer:
// if the POP was only paused, its next report contains only changes, and the older verdicts count again.
const (
	Lease            = 10 * time.Second
	verdictRetention = time.Minute
)

// Limits for the verdicts of another POP.
const (
	maxVerdicts = 1 << 16 // number per POP
	MaxWhy      = 120     // bytes of Verdict.Why
)

// Report contains verdicts of one POP. It can be a full report or only the changes.
type Report struct {
	POP         string
	IsOwn       bool      // it is this POP's, so the number of its verdicts has no limit
	Incarnation uint64    // of the POP's process; a greater one replaces all earlier verdicts
	Seq         uint64    // increases within an incarnation
	At          time.Time // when it was made, by the receiver's clock
	Whole       bool      // full report: the POP does not check backends that are missing here
	Verdicts    map[string]Verdict
	Gone        []string // backends that the POP does not check any more
}

// Aggregator collects the verdicts of all POPs, including this one. It is not safe for concurrent
// use.
type Aggregator struct {
	pops           map[string]*popVerdicts
	activeVerdicts map[string]map[string]Verdict // those that count, by backend and POP
}

// popVerdicts contains the verdicts of one POP.
type popVerdicts struct {
	incarnation, seq uint64
	reportedAt       time.Time
	verdicts         map[string]Verdict
	expired          bool // the lease has ended: no verdict counts until the next report
}

// NewBoard returns an Aggregator without verdicts.
func NewBoard() *Aggregator {
	return &Aggregator{pops: map[string]*popVerdicts{}, activeVerdicts: map[string]map[string]Verdict{}}
}

// Heard returns when the last report of a POP was made. It returns false if nothing of the POP is
// kept.
func (a *Aggregator) Heard(pop string) (time.Time, bool) {
	v := a.pops[pop]
	if v == nil {
		return time.Time{}, false
	}
	return v.reportedAt, true
}

// Learn merges a report and returns the backends whose verdicts changed, possibly with duplicates.
// It ignores a report that is not newer than the last one of the POP.
func (a *Aggregator) Learn(r Report, now time.Time) (changed []string) {
	if r.At.After(now) {
		r.At = now
	}
	v := a.pops[r.POP]
	switch {
	case v != nil && (r.Incarnation < v.incarnation || r.Incarnation == v.incarnation && r.Seq <= v.seq):
		return nil
	case v != nil && r.Incarnation > v.incarnation:
		changed, v = a.Forget(r.POP), nil
	}
	if v == nil {
		v = &popVerdicts{incarnation: r.Incarnation, verdicts: map[string]Verdict{}}
		a.pops[r.POP] = v
	}
	v.seq, v.reportedAt = r.Seq, r.At
	expired := now.Sub(r.At) > Lease // the verdicts are kept, and count when a newer report arrives in time
	if expired {
		changed = append(changed, a.expirePOP(r.POP, v)...)
	}
	if v.expired && !expired {
		v.expired = false
		for id, verdict := range v.verdicts {
			a.includeVerdict(id, verdict)
			changed = append(changed, id)
		}
	}
	gone := r.Gone
	if r.Whole {
		for id := range v.verdicts {
			if _, still := r.Verdicts[id]; !still {
				gone = append(gone, id)
			}
		}
	}
	for _, id := range gone {
		_, again := r.Verdicts[id]
		if _, had := v.verdicts[id]; had && !again {
			delete(v.verdicts, id)
			if !v.expired {
				a.excludeVerdict(id, r.POP)
				changed = append(changed, id)
			}
		}
	}
	for id, verdict := range r.Verdicts {
		if a.setVerdict(v, &r, id, verdict, now) {
			changed = append(changed, id)
		}
	}
	return changed
}

// setVerdict stores a verdict of a POP. It returns true if a verdict that counts has changed.
func (a *Aggregator) setVerdict(v *popVerdicts, r *Report, id string, verdict Verdict, now time.Time) bool {
	old, known := v.verdicts[id]
	if !known && !r.IsOwn && len(v.verdicts) >= maxVerdicts {
		return false
	}
	verdict.POP = r.POP
	if verdict.Since.After(now) {
		verdict.Since = now
	}
	if verdict.Up {
		verdict.Why = ""
	}
	if known && old.Up == verdict.Up && old.Why == verdict.Why {
		return false // Since is estimated from an age, so it differs a little in each report
	}
	if known && old.Up == verdict.Up {
		verdict.Since = old.Since
	}
	v.verdicts[id] = verdict
	if !v.expired {
		a.includeVerdict(id, verdict)
	}
	return !v.expired
}

// includeVerdict makes a verdict count.
func (a *Aggregator) includeVerdict(id string, verdict Verdict) {
	if a.activeVerdicts[id] == nil {
		a.activeVerdicts[id] = map[string]Verdict{}
	}
	a.activeVerdicts[id][verdict.POP] = verdict
}

// excludeVerdict makes the POP's verdict on a backend not count.
func (a *Aggregator) excludeVerdict(id, pop string) {
	delete(a.activeVerdicts[id], pop)
	if len(a.activeVerdicts[id]) == 0 {
		delete(a.activeVerdicts, id)
	}
}

// Forget removes all verdicts of a POP that has left the mesh. It returns the backends whose
// verdicts changed.
func (a *Aggregator) Forget(pop string) (changed []string) {
	v := a.pops[pop]
	if v == nil {
		return nil
	}
	delete(a.pops, pop)
	return a.expirePOP(pop, v)
}

// Expire makes the verdicts of POPs whose lease has ended not count until their next report, and forgets
// them after verdictRetention. It returns the backends whose verdicts changed.
func (a *Aggregator) Expire(now time.Time) (changed []string) {
	for pop, v := range a.pops {
		switch age := now.Sub(v.reportedAt); {
		case age > verdictRetention:
			changed = append(changed, a.Forget(pop)...)
		case age > Lease:
			changed = append(changed, a.expirePOP(pop, v)...)
		}
	}
	return changed
}

// expirePOP makes the verdicts of a POP not count until its next report. It returns the backends
// whose verdicts changed.
func (a *Aggregator) expirePOP(pop string, v *popVerdicts) (changed []string) {
	if v.expired {
		return nil
	}
	v.expired = true
	for id := range v.verdicts {
		changed = append(changed, id)
		a.excludeVerdict(id, pop)
	}
	return changed
}

// Fresh reports whether the last report of the POP is at most as old as within. Only such POPs are
// assigned backends to check.
func (a *Aggregator) Fresh(pop string, within time.Duration, now time.Time) bool {
	v := a.pops[pop]
	return v != nil && now.Sub(v.reportedAt) <= within
}

// Backends returns the ids of the backends with verdicts, sorted.
func (a *Aggregator) Backends() []string { return slices.Sorted(maps.Keys(a.activeVerdicts)) }

// Verdicts returns the verdicts on a backend, sorted by POP.
func (a *Aggregator) Verdicts(id string) []Verdict {
	return slices.SortedFunc(maps.Values(a.activeVerdicts[id]), func(x, y Verdict) int { return strings.Compare(x.POP, y.POP) })
}
