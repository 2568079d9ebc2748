package reports

import (
	"maps"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
)

const (
	// Every is the time between two regular reports of a POP that has clients.
	Every = 250 * time.Millisecond
	// UrgentEvery is the time between two checks for changes that cannot wait for a regular report.
	UrgentEvery = 25 * time.Millisecond
	// SilentAfter is the age of its last report from which a POP counts as silent. An idle POP reports once a second.
	SilentAfter = 1500 * time.Millisecond
	// Lifetime is the time for which the connections of a silent POP are counted.
	Lifetime = 10 * time.Second
)

// Limits for the reports of another POP.
const (
	MaxConnections = 1 << 24 // with one backend
	MaxBackends    = 1 << 14
	maxRate        = 1e6 // picks per second
)

// AppRegion identifies the backends of one app in one region.
type AppRegion struct {
	App    string
	Region geo.Region
}

// Report holds the connection counts, pick rates and notes of one POP at one moment.
type Report struct {
	POP         string
	Incarnation uint64    // a higher one replaces all that was reported before
	Seq         uint64    // rises within an incarnation
	At          time.Time // when it was made, by the receiver's clock
	Whole       bool      // backends that are not in Counts have no connections
	Counts      map[string]int64
	Rates       map[AppRegion]float64 // picks per second; 0 for those that are missing, unless the report is short
	Notes       Notes                 // replace all of the last report
	IsInherited bool                  // from the process that this one has replaced, so any report of the POP itself is newer
	IsUrgent    bool                  // a sleeper's state has changed, more clients wait for one, or none does any more
}

// Connections returns the sum of the counts.
func (r Report) Connections() (n int64) {
	for _, count := range r.Counts {
		n += count
	}
	return n
}

// Rate returns the sum of the rates.
func (r Report) Rate() (picks float64) {
	for _, rate := range r.Rates {
		picks += rate
	}
	return picks
}

// Rates are means over seconds, so they are no news between two regular reports. With many apps they are most of a
// report. So the reports in between are short: a note stands for the rates, and the receiver keeps the last ones.
// On a slow stream, a short report can replace a regular one that is still queued. The rates then come with a later one.

const sameRatesTopic = "same" // of the note in a short report

// Shorten marks a report without rates as short.
func (r *Report) Shorten() {
	r.Notes = maps.Clone(r.Notes)
	r.Notes[sameRatesTopic] = []Note{{}}
}

// IsShort reports whether the rates of the POP's last report still apply.
func (r Report) IsShort() bool { return len(r.Notes[sameRatesTopic]) > 0 }
