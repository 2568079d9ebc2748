package route

import (
	"maps"
	"time"
)

// Rates are means over seconds, so they are no news between two regular reports. With many apps they are most of a
// report. So the reports in between are short: a note stands for the rates, and the receiver keeps the last ones.
// On a slow stream, a short report can replace a regular one that is still queued. The rates then come with a later one.

const (
	sameRatesTopic = "same" // of the note in a short report

	// dividesMark is the claim without an id of a POP that divides limits. Its value is a part of the format of reports.
	dividesMark = 3
)

// An early report only shortens waits: it tells of a large change, or moves a slot to a waiting client. It goes to all
// peers, so it keeps a gap after the last report that grows with their number and with its size.
const (
	gapPerRate   = time.Millisecond // for each peer
	minGap       = 4 * time.Millisecond
	notesPerRate = 16 // so many notes of a short report cost the gap of one rate: about those of one busy app
)

// earlyGap returns the gap before an early report, which has these notes, and the rates unless it is short.
func earlyGap(rates int, notes Notes, peers int, isShort bool) time.Duration {
	if isShort {
		count := 0
		for _, list := range notes {
			count += len(list)
		}
		rates = min(rates, count/notesPerRate)
	}
	return max(minGap, time.Duration(max(1, rates)*peers)*gapPerRate)
}

// addRatesLocked completes a report with the rates, or with the note that stands for them. It sets the next gap.
func (r *reports) addRatesLocked(rep *Reporter, d *division, out *Report, isRegular bool) {
	mayBeShort := len(d.peers) > 0
	if mayBeShort && !isRegular && rep.rates > 1 { // the note is as long as one rate
		out.Notes = maps.Clone(out.Notes)
		out.Notes[sameRatesTopic] = []Note{{}}
	} else {
		out.Rates = r.estimate.Rates(out.At)
		rep.rates = len(out.Rates)
	}
	rep.gap = earlyGap(rep.rates, out.Notes, r.estimate.popCount()-1, mayBeShort)
}

// isShort reports whether the rates of the POP's last report still apply.
func (r Report) isShort() bool { return len(r.Notes[sameRatesTopic]) > 0 }
