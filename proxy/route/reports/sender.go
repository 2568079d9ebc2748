package reports

import (
	"iter"
	"maps"
	"time"
)

// An early report only shortens waits: it tells of a large change, or moves a slot to a waiting client. It goes to all
// peers, so it keeps a gap after the last report that grows with their number and with its size.
const (
	// MinGap is the shortest time between a report and an early one.
	MinGap       = 4 * time.Millisecond
	gapPerRate   = time.Millisecond // for each peer
	notesPerRate = 16               // so many notes of a short report cost the gap of one rate: about those of one busy app
)

// unknownCount differs from every count, so that the next report has the backend.
const unknownCount = -1

// Sender remembers what this POP has reported. The zero value has reported nothing. It is not safe for concurrent use.
type Sender struct {
	// IsFullMesh is true if each report goes to all peers at once. Only then are there early reports and a larger budget.
	IsFullMesh bool

	counts      map[string]sentCount // by backend
	rates       int                  // number of those in the last report that had any
	gap         time.Duration        // before an early report
	last        time.Time            // of the last report
	lastRegular time.Time            // of the last regular report
	sentAt      []time.Time          // when each count of the last second was sent
}

type sentCount struct {
	n  int64
	at time.Time
}

// Count returns the connections with a backend that the peers know of. It is negative if they disagree.
func (s *Sender) Count(backend string) int64 { return s.counts[backend].n }

// SetCount records that a report has this count.
func (s *Sender) SetCount(backend string, n int64, now time.Time) {
	if s.counts == nil {
		s.counts = map[string]sentCount{}
	}
	s.counts[backend] = sentCount{n, now}
}

// SentToOne records that a single peer has got this count. If the others lack it, it is due in the next regular report,
// even if it has changed back by then.
func (s *Sender) SentToOne(backend string, n int64) {
	if n != s.Count(backend) {
		s.SetCount(backend, unknownCount, time.Time{})
	}
}

// InUse yields the backends whose last reported count is not 0.
func (s *Sender) InUse() iter.Seq[string] {
	return func(yield func(string) bool) {
		for id, last := range s.counts {
			if last.n != 0 && !yield(id) {
				return
			}
		}
	}
}

// Prune forgets the counts of 0 that are too old to delay a small change.
func (s *Sender) Prune(now time.Time) {
	maps.DeleteFunc(s.counts, func(_ string, last sentCount) bool { return last.n == 0 && now.Sub(last.at) >= smallAfter })
}

// Last returns the time of the last report, which is zero before the first.
func (s *Sender) Last() time.Time { return s.last }

// Gap returns the time after the last report from which an early one may be sent.
func (s *Sender) Gap() time.Duration { return s.gap }

// IsRegularDue reports whether it is time for a regular report. It allows for a ticker that is not exact.
func (s *Sender) IsRegularDue(now time.Time) bool {
	return now.Sub(s.lastRegular) > Every-UrgentEvery/2
}

// MayBeEarly reports whether an early report may be sent now.
func (s *Sender) MayBeEarly(now time.Time) bool { return s.IsFullMesh && now.Sub(s.last) >= s.gap }

// HasManyRates reports whether a short report would be shorter. Its note is as long as one rate.
func (s *Sender) HasManyRates() bool { return s.rates > 1 }

// Record records that a report is sent to so many peers. nextIsShort is true if an early report after it would be short.
func (s *Sender) Record(r Report, isRegular bool, peers int, nextIsShort bool) {
	s.last = r.At
	if isRegular {
		s.lastRegular = r.At
	}
	if !r.IsShort() {
		s.rates = len(r.Rates)
	}
	s.gap = earlyGap(s.rates, r.Notes, peers, nextIsShort)
}

// earlyGap returns the gap before an early report, which has these notes, and the rates unless it is short.
func earlyGap(rates int, notes Notes, peers int, isShort bool) time.Duration {
	if isShort {
		count := 0
		for _, list := range notes {
			count += len(list)
		}
		rates = min(rates, count/notesPerRate)
	}
	return max(MinGap, time.Duration(max(1, rates)*peers)*gapPerRate)
}
