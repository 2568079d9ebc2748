package requestlog

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

const (
	joinGap         = 2 * time.Minute // warnings about one subject with a shorter pause are one
	maxPastWarnings = 300             // in a result, so that it fits into a message between POPs
	outage          = "outage"
)

// The states of a PastWarning.
const (
	Ended      = "ended"
	Ongoing    = "ongoing"
	EndUnknown = "unknown" // the POPs that had it have stopped meanwhile
)

// PastWarning is an outage or a risk with its times. It has no path and no address of a client.
type PastWarning struct {
	Severity  string    `json:"severity"`
	Subject   string    `json:"subject"` // an app, "POP ams", or a kind of warning
	App       string    `json:"app,omitempty"`
	Senders   string    `json:"senders,omitempty"` // the other apps that it concerns, separated by commas
	Help      string    `json:"help"`
	Text      string    `json:"text"` // of the first warning about the subject
	Began     time.Time `json:"began"`
	LastSeen  time.Time `json:"last_seen"`
	HasPauses bool      `json:"pauses,omitempty"` // it came and went
	State     string    `json:"state"`
	POPs      []string  `json:"pops"` // that have seen it
}

// PastWarnings are the warnings of a period, of one POP or of all.
type PastWarnings struct {
	Warnings []PastWarning `json:"warnings"`            // in the order of their beginnings
	IsCut    bool          `json:"truncated,omitempty"` // there were too many, so risks and then old outages are missing

	From   time.Time  `json:"from"`
	POPs   []Coverage `json:"pops"`             // that have answered
	Silent []string   `json:"silent,omitempty"` // POPs that did not answer
}

// Warnings returns the warnings that the POP self has had since a time, joined with its ongoing ones.
func (m *Month) Warnings(self string, since time.Time, ongoing []PastWarning) PastWarnings {
	all, latest := ongoing, time.Now().Add(joinGap)
	c := m.scan(self, func(h heading, rec record) {
		if h.kind == warningKind {
			all = append(all, rec.warning())
		}
	})
	all = slices.DeleteFunc(all, func(w PastWarning) bool { return w.LastSeen.After(latest) }) // by a wrong clock
	for i := range all {
		all[i].POPs = []string{self}
	}
	return MergeWarnings(since, []PastWarnings{{Warnings: all, POPs: []Coverage{c}}})
}

// MergeWarnings returns the warnings since a time, given the parts of the POPs. An outage is there once.
func MergeWarnings(since time.Time, parts []PastWarnings) PastWarnings {
	result := PastWarnings{From: since.UTC(), Warnings: []PastWarning{}, POPs: []Coverage{}}
	var all []PastWarning
	for _, part := range parts {
		all, result.POPs = append(all, part.Warnings...), append(result.POPs, part.POPs...)
		result.IsCut = result.IsCut || part.IsCut
	}
	all = slices.DeleteFunc(joinWarnings(all), func(w PastWarning) bool { return w.LastSeen.Before(since) })
	result.IsCut = result.IsCut || len(all) > maxPastWarnings
	all = mostImportant(all, maxPastWarnings)
	for _, w := range all {
		if !slices.ContainsFunc(all, w.isPartOf) {
			result.Warnings = append(result.Warnings, w)
		}
	}
	slices.SortFunc(result.Warnings, byBeginning)
	slices.SortFunc(result.POPs, func(a, b Coverage) int { return cmp.Compare(a.POP, b.POP) })
	return result
}

// isPartOf reports whether w is a risk that came and went with an outage of its subject.
func (w PastWarning) isPartOf(other PastWarning) bool {
	isWithin := other.Began.Sub(w.Began) < joinGap && w.LastSeen.Sub(other.LastSeen) < joinGap
	outlasts := w.State == Ongoing && other.State != Ongoing
	return w.Severity != outage && other.Severity == outage && w.Subject == other.Subject && isWithin && !outlasts
}

// byBeginning puts the latest record of one warning first, because its text has the final numbers.
func byBeginning(a, b PastWarning) int {
	return cmp.Or(a.Began.Compare(b.Began), b.LastSeen.Compare(a.LastSeen), cmp.Compare(a.Text, b.Text))
}

func joinWarnings(all []PastWarning) (joined []PastWarning) {
	slices.SortFunc(all, byBeginning)
	latest := map[[2]string]int{} // index in joined
	for _, w := range all {
		topic := [2]string{w.Severity, w.Subject}
		if i, found := latest[topic]; found && w.Began.Sub(joined[i].LastSeen) < joinGap {
			joined[i].extend(w)
		} else {
			latest[topic], joined = len(joined), append(joined, w)
		}
	}
	return joined
}

func (w *PastWarning) extend(next PastWarning) {
	w.HasPauses = w.HasPauses || next.HasPauses || w.State == Ended && next.Began.After(w.LastSeen)
	knowsMore := next.LastSeen.After(w.LastSeen) || next.LastSeen.Equal(w.LastSeen) && next.State == Ended
	if next.State == Ongoing || knowsMore && w.State != Ongoing {
		w.State = next.State
	}
	if next.App != w.App && !slices.Contains(strings.Split(w.Senders, ","), next.App) {
		w.Senders = strings.TrimPrefix(w.Senders+","+next.App, ",")
	}
	w.LastSeen, w.POPs = later(w.LastSeen, next.LastSeen), slices.Concat(w.POPs, next.POPs)
	slices.Sort(w.POPs)
	w.POPs = slices.Compact(w.POPs)
}

// mostImportant returns up to n warnings: outages before risks, and the latest first.
func mostImportant(all []PastWarning, n int) []PastWarning {
	slices.SortFunc(all, func(a, b PastWarning) int {
		return cmp.Or(cmp.Compare(a.Severity, b.Severity), b.LastSeen.Compare(a.LastSeen))
	})
	return all[:min(len(all), n)]
}
