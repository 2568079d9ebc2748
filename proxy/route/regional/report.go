package regional

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A change of load is reported early if requests hold their slots for newsHold. Otherwise it is outdated on arrival.
const newsHold = 4 * reports.UrgentEvery

// OwnLoads has this POP's loads on the apps that take guests. The zero value has none. It is not safe for concurrent use.
type OwnLoads struct {
	measured, sent map[string]Load // by app
	at             time.Time       // of measured
}

// Measure takes the present loads, which may be nil, and adds their averages to them.
func (h *OwnLoads) Measure(loads map[string]Load, now time.Time) {
	for app, l := range loads {
		loads[app] = Measure(l, h.measured[app], now.Sub(h.at))
	}
	h.measured, h.at = loads, now
}

// Measured returns the loads for the next report, by app.
func (h *OwnLoads) Measured() map[string]Load { return h.measured }

// HasNews reports whether the other POPs should hear of the measured loads before the next regular report.
func (h *OwnLoads) HasNews() bool {
	for app, l := range h.measured {
		last := h.sent[app]
		hasChanged := l.Busy+l.Waiting+l.Foreign != last.Busy+last.Waiting+last.Foreign
		isLastingChange := hasChanged && l.Hold >= newsHold
		if l.IsHome != last.IsHome || isLastingChange {
			return true
		}
	}
	return false
}

// Notes returns the measured loads, and records them as sent.
func (h *OwnLoads) Notes() (notes []reports.Note) {
	h.sent = h.measured
	for _, app := range slices.Sorted(maps.Keys(h.sent)) {
		notes = append(notes, reports.Note{App: app, Text: h.sent[app].String()})
	}
	return notes
}

// ParseLoads is the reverse of OwnLoads.Notes. It returns the valid loads by app.
func ParseLoads(notes []reports.Note) map[string]Load {
	if len(notes) == 0 {
		return nil
	}
	loads := map[string]Load{}
	for _, note := range notes {
		if l, ok := ParseLoad(note.Text); ok && len(loads) < dispatch.MaxRegionalApps {
			loads[note.App] = l
		}
	}
	return loads
}

// SentGuests counts the guests that this POP has lately sent for one backend.
type SentGuests struct {
	count atomic.Int64
	since atomic.Int64 // unix ns of the first
}

// Add counts a guest until a report can have it. A race can lose one.
func (g *SentGuests) Add(now time.Time) {
	if g.Recent(now) == 0 {
		g.count.Store(0)
		g.since.Store(now.UnixNano())
	}
	g.count.Add(1)
}

// Recent returns the guests that no report of their home can have yet.
func (g *SentGuests) Recent(now time.Time) int64 {
	if now.UnixNano()-g.since.Load() > int64(reports.Every) {
		return 0
	}
	return g.count.Load()
}
