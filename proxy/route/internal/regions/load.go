package regions

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/proxy/route/internal/average"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// Counts do not show whether a far region can lend slots: they are older than a short request, and they include the
// requests of other regions. So each POP reports its mean load on its own region: the requests that hold a slot there or
// wait for one, in per cent of the region's slots. A region is busy if the loads of its POPs add up to busyLoad. Requests
// from elsewhere make its own ones wait, which raises that sum until they stay away.
// A queue would be no good sign, because a quiet region has one too while it waits for a claim.

const (
	loadTime = 2.0 // seconds, for the mean
	minLoad  = 3   // a lower one is not reported
	maxLoad  = 200 // of a sample, so that the mean falls soon after a flood
	busyLoad = 80

	maxLoadNotes = 64 // in a report

	// costlyTravel is the cost of travel from which busyLoad applies. Below it, the threshold rises with the square: long
	// jobs waste little of a far slot, and gain much if all regions act as one queue.
	costlyTravel = 0.35
)

// Load is the sum of the loads that the peers have reported for one app in one region.
type Load struct {
	percent atomic.Int64
	until   atomic.Int64 // unix ns; the sum ends with the reports
}

// IsBusy reports whether the region has no slots to lend to a request with this cost: the further round trip, as a
// multiple of its time in a near slot.
func (l *Load) IsBusy(cost float64, now time.Time) bool {
	weight := min(1, cost/costlyTravel)
	return now.UnixNano() < l.until.Load() && float64(l.percent.Load())*weight*weight >= busyLoad
}

// Set sets the sum, in per cent.
func (l *Load) Set(percent int64, now time.Time) {
	l.percent.Store(percent)
	l.until.Store(now.Add(reports.SilentAfter).UnixNano())
}

// OwnLoads has this POP's load on the backends of its own region. The zero value has none. It is not safe for concurrent use.
type OwnLoads struct {
	byApp map[string]*ownLoad
	at    time.Time // of the last samples
}

type ownLoad struct {
	mean average.Moving
	last float64 // counts until the next sample
}

// Advance adds the last samples to the means. An app without a new sample then has no load.
func (h *OwnLoads) Advance(now time.Time) {
	for app, load := range h.byApp {
		load.mean.Add(load.last, max(0, now.Sub(h.at).Seconds()), loadTime)
		if load.last == 0 && load.mean < 1 {
			delete(h.byApp, app)
		}
		load.last = 0
	}
	h.at = now
}

// Sample records the requests that hold one of an app's slots in this region, or wait for one.
func (h *OwnLoads) Sample(app string, requests int64, slots float64) {
	if h.byApp == nil {
		h.byApp = map[string]*ownLoad{}
	}
	if h.byApp[app] == nil {
		h.byApp[app] = &ownLoad{}
	}
	h.byApp[app].last = min(100*float64(requests)/slotsForLoad(slots), maxLoad)
}

// slotsForLoad returns the slots that count as 100 per cent. A region needs only about twice the square root of its slots in
// reserve (square-root staffing). So one with over 100 slots gets busy above busyLoad.
func slotsForLoad(slots float64) float64 {
	return max(slots, (slots-2*math.Sqrt(slots))*100/busyLoad)
}

// Notes returns the loads that are worth a report. region is that of this POP.
func (h *OwnLoads) Notes(region geo.Region) (notes []reports.Note) {
	for _, app := range slices.Sorted(maps.Keys(h.byApp)) {
		if load := int(h.byApp[app].mean); load >= minLoad && len(notes) < maxLoadNotes {
			notes = append(notes, reports.Note{App: app, Text: fmt.Sprint(region, " ", load)})
		}
	}
	return notes
}

// ParseLoads is the reverse of OwnLoads.Notes. It ignores invalid notes.
func ParseLoads(notes []reports.Note) map[reports.AppRegion]int64 {
	if len(notes) == 0 {
		return nil
	}
	loads := map[reports.AppRegion]int64{}
	for _, note := range notes {
		region, number, _ := strings.Cut(note.Text, " ")
		if load, err := strconv.ParseUint(number, 10, 16); err == nil && len(loads) < maxLoadNotes {
			loads[reports.AppRegion{App: note.App, Region: geo.Region(region)}] = int64(load)
		}
	}
	return loads
}
