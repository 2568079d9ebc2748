package shares

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// A claim outlasts the request that made it, so it does not show that a request waits. Reports therefore name the apps
// with waiting clients. A POP without any yields: it leaves a slot to each POP that has some. As with tickets, it only
// takes less than divide gives it. POPs that both have waiting clients get equal shares, so a flood at one spares the other.

const (
	waitTopic = "wait" // of the notes with an app for which clients wait

	// A slot that goes to a standing queue comes back only when one of its requests ends. So beside a queue that
	// has stood for standingAfter, a POP keeps the slot that it used last, for keepTime.
	standingAfter = time.Second
	keepTime      = 500 * time.Millisecond

	// reserveTime is how long a POP does not yield after a client that cannot queue, such as one by TCP, has asked
	// for a backend. A full backend refuses such a client at once, so it needs a slot in reserve.
	reserveTime = 2 * time.Second

	// highRate is the number of requests a second at claimed backends from which a POP is not nudged. A waiting
	// request then gets the slot of another one before a report could move a slot.
	highRate = 80
)

// waits describes the waiting clients in one round.
type waits struct {
	own         []string          // apps for which clients of this POP wait, sorted
	ofPeers     map[string]bool   // apps for which clients of a peer wait
	lastUsed    map[string]*Share // by app: that of the backend that this POP used last
	hasHighRate bool              // see highRate
	yields      bool              // this POP lowers its claim at some backend
}

func (s *Share) needsReserve(now time.Time) bool {
	return now.UnixNano()-s.unqueuedAt.Load() < int64(reserveTime)
}

// HasHighRate reports whether requests at claimed backends come so fast that an early report would be outdated. It needs no lock.
func (d *Division) HasHighRate() bool { return d.waits.hasHighRate }

// findWaits sets d.waits. queued are the apps with requests in a queue of this POP.
func (d *Division) findWaits(queued []string) {
	if !d.divides {
		return
	}
	w := waits{ofPeers: map[string]bool{}, lastUsed: map[string]*Share{}}
	for _, p := range d.peers {
		for app := range p.waitsSince {
			w.ofPeers[app] = true
		}
	}
	var rate float64
	for _, b := range d.backends {
		s, usage := b.Share, b.Slots.Usage()
		if usage.Opened != s.turn.opens || usage.Open > 0 {
			s.usedAt = d.now
		}
		if last := w.lastUsed[b.App]; last == nil || s.usedAt.After(last.usedAt) {
			w.lastUsed[b.App] = s
		}
		if d.claimed[b.ID] || s.claim() > 0 {
			rate += b.Slots.Rate()
		}
		lacksSlot := s.missed.Load() > 0 || d.now.Sub(s.turn.wantedAt) < 2*reports.UrgentEvery
		waitsOutsideQueue := lacksSlot && s.needsReserve(d.now)
		if waitsOutsideQueue || slices.Contains(queued, b.App) {
			w.own = append(w.own, b.App)
		}
	}
	slices.Sort(w.own)
	w.own, w.hasHighRate = slices.Compact(w.own), rate > highRate
	d.waits = w
}

// leftByWaits returns the slots of a backend that this POP may use while clients of other POPs wait for one.
func (d *Division) leftByWaits(b Backend) (left int64, yields bool) {
	if !d.waits.ofPeers[b.App] || slices.Contains(d.waits.own, b.App) || b.Share.needsReserve(d.now) {
		return b.Limit, false
	}
	left = b.Limit
	for _, p := range d.peers {
		left -= p.Counts[b.ID]
		since, waits := p.waitsSince[b.App]
		lacksSlot := waits && p.claims[b.ID] > p.Counts[b.ID] && !p.IsSilent(d.now)
		if lacksSlot && d.now.Sub(since) >= d.yieldAfter(p, b) {
			left, yields = left-1, true
		}
	}
	switch {
	case !yields:
		return b.Limit, false
	case d.keepsSlot(b):
		return max(left, 1), true
	}
	return max(left, 0), true
}

// keepsSlot reports whether this POP has just used the backend, as the last of its app, and a peer's queue stands.
func (d *Division) keepsSlot(b Backend) bool {
	isJustUsed := d.waits.lastUsed[b.App] == b.Share && d.now.Sub(b.Share.usedAt) < keepTime
	return isJustUsed && slices.ContainsFunc(d.peers, func(p *peer) bool {
		since, waits := p.waitsSince[b.App]
		return waits && d.now.Sub(since) >= standingAfter
	})
}

// yieldAfter returns how long a peer's clients must have waited before this POP yields. That is about the time that its own
// requests would lose while the slot comes back. So near or quiet POPs yield at once, and far and busy ones only to a queue that lasts.
func (d *Division) yieldAfter(p *peer, b Backend) time.Duration {
	roundTrip := 2 * (p.Delay + reports.MinGap)
	if d.waits.hasHighRate {
		roundTrip += 2 * reports.UrgentEvery
	}
	arrivals := int64(b.Slots.Rate() * roundTrip.Seconds())
	return min(time.Duration(arrivals)*roundTrip, standingAfter)
}

// waitNotes returns the notes that name the apps.
func waitNotes(apps []string) (notes []reports.Note) {
	for _, app := range apps[:min(len(apps), maxClaims)] {
		notes = append(notes, reports.Note{App: app})
	}
	return notes
}

// waitsIn returns the apps that the notes of a report name, each with the start of its wait. before is the result for
// the peer's last report.
func waitsIn(notes reports.Notes, before map[string]time.Time, now time.Time) map[string]time.Time {
	if len(notes[waitTopic]) == 0 {
		return nil
	}
	waits := map[string]time.Time{}
	for _, note := range notes[waitTopic] {
		since, goesOn := before[note.App]
		if !goesOn {
			since = now
		}
		waits[note.App] = since
	}
	return waits
}
