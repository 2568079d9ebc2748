package regional

import (
	"slices"
	"time"
)

const (
	// minPatience is the least time that a home has to acknowledge a guest, since a near one can be busy for a round trip.
	minPatience = 100 * time.Millisecond
	// pauseAfterLoss is the time without guests after one was lost. Each trial of a broken link can cost writes.
	pauseAfterLoss = 10 * time.Second
	// namedStay is the longest wait of a guest for one backend. Its POP then follows the usual rules of affinity.
	namedStay = time.Second
)

// Binding says how much the home has to respect the backend that a guest's POP has chosen.
type Binding uint8

const (
	Unbound   Binding = iota // the home chooses
	Preferred                // it chooses if that backend is full
	Named                    // the guest waits for that backend
)

// Guest is a request that is about to leave. It is not safe for concurrent use.
type Guest struct {
	Home    string        // the name of that POP
	Trip    time.Duration // the round trip to it
	Binding Binding

	directory *Directory
	stay      time.Duration // see Request.stay
	dueAt     time.Time     // of the home's acknowledgement
}

// Bind sets the guest's binding. g may be nil.
func (g *Guest) Bind(b Binding) {
	if g != nil {
		g.Binding = b
	}
}

// MaxWait returns the time after which the home sends the guest back.
func (g *Guest) MaxWait() time.Duration {
	if g.Binding == Named {
		return min(g.stay, namedStay)
	}
	return g.stay
}

// way is the state of the link to a home. A write that enters a broken link can neither be served nor be repeated. So no
// more guests take it once one is unacknowledged for two round trips.
type way struct {
	open        []*Guest // sent and not yet acknowledged, the oldest first
	pausedUntil time.Time
}

func (w *way) isOpen(now time.Time) bool {
	return !now.Before(w.pausedUntil) && (len(w.open) == 0 || now.Before(w.open[0].dueAt))
}

// Depart records that the guest is being sent. Arrived or Lost must follow.
func (g *Guest) Depart(now time.Time) {
	g.changeWay(func(w *way) {
		g.dueAt, w.open = now.Add(max(2*g.Trip, minPatience)), append(w.open, g)
	})
}

// Arrived records that the home has acknowledged the guest, or that its client has left.
func (g *Guest) Arrived() {
	g.changeWay(func(w *way) {
		w.open = slices.DeleteFunc(w.open, func(other *Guest) bool { return other == g })
	})
}

// Lost records that the home could not be reached, or has not decided in time.
func (g *Guest) Lost(now time.Time) {
	g.changeWay(func(w *way) { w.pausedUntil = now.Add(pauseAfterLoss) })
	g.Arrived()
}

func (g *Guest) changeWay(change func(*way)) {
	d := g.directory
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.peers[g.Home]; p != nil {
		change(&p.way)
	}
}
