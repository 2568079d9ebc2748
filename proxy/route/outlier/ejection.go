package outlier

import (
	"cmp"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Reason says how a suspect has failed the POP's own requests.
type Reason struct {
	Outcome outcome.Outcome // ServerError, Timeout or Closed
	Status  int             // of a ServerError
	Path    string          // that was asked for; empty means /
}

// Ejection is the time in which an outlier gets no visitors. It is safe for concurrent use.
type Ejection struct {
	Backend *mesh.Backend
	Witness string // the id of the backend that has passed
	Reason  Reason
	Since   time.Time

	slot      *route.Slot
	ended     chan struct{}
	until     atomic.Pointer[time.Time]
	disproved atomic.Bool
	gotHome   atomic.Bool // the visitor that has disproved it
	visits    testVisits
}

// Why tells people what the comparison has found, as a clause about the outlier.
func (e *Ejection) Why() string {
	fault := fmt.Sprintf("responded with status %d to", e.Reason.Status)
	switch e.Reason.Outcome {
	case outcome.Timeout:
		fault = "did not respond in time to"
	case outcome.Closed:
		fault = "closed the connection without a response to"
	}
	return fmt.Sprintf("it %s the POP's own GET %s, which %s passed", fault, cmp.Or(e.Reason.Path, "/"), e.Witness)
}

// Ended returns a channel that is closed when the ejection has ended, for whatever reason.
func (e *Ejection) Ended() <-chan struct{} { return e.ended }

// IsDisproved reports whether the ejection has ended because the outlier has served a visitor.
func (e *Ejection) IsDisproved() bool { return e.disproved.Load() }

// HasServedHome reports whether the visitor that has disproved the ejection has got the home page, and no redirect.
func (e *Ejection) HasServedHome() bool { return e.gotHome.Load() }

// SetUntil sets the time at which the outlier returns if it passes all checks from now on. It is only shown.
func (e *Ejection) SetUntil(until time.Time) { e.until.Store(&until) }

// Until returns the last value of SetUntil, or Since.
func (e *Ejection) Until() time.Time { return *e.until.Load() }

// Eject ends a comparison, and takes the visitors from its suspect. It returns nil and dismisses the comparison if that
// does not stand, if MayJudge has become false, or if more than half of the app would be ejected.
func (t *Tracker) Eject(c *Comparison, reason Reason, witness *mesh.Backend, now time.Time) *Ejection {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := &Ejection{Backend: c.Backend, Witness: witness.ID, Reason: reason, Since: now, slot: c.Slot}
	e.visits.clients = []lastVisit{{client: c.Cause.Client}}
	if !c.Stands() || !t.ejectLocked(e, now) {
		t.dismissLocked(c, minPause, now)
		return nil
	}
	t.endComparisonLocked(c) // without a pause, which would delay the ejection after a relapse
	return e
}

// Restore ejects a backend that the process before an upgrade had ejected. It returns nil if that is no longer allowed.
func (t *Tracker) Restore(b *mesh.Backend, reason Reason, witness string, since, now time.Time) *Ejection {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := &Ejection{Backend: b, Witness: witness, Reason: reason, Since: since, slot: t.router.Slots.Get(b.ID)}
	if !t.ejectLocked(e, now) {
		return nil
	}
	return e
}

func (t *Tracker) ejectLocked(e *Ejection, now time.Time) bool {
	if earlier := t.find(e.Backend.ID); earlier != nil { // Router.Readmit has ended it since the last Tick
		t.readmitLocked(earlier, now)
	}
	if !t.MayJudge(e.Backend, now) || !t.router.EjectOutlier(e.Backend, now) {
		return false
	}
	e.ended = make(chan struct{})
	e.SetUntil(now)
	t.setEjectedLocked(append(slices.Clone(t.Ejections()), e))
	return true
}

// Readmit gives an outlier its visitors again, with a slow start. It does nothing if the ejection has ended.
func (t *Tracker) Readmit(e *Ejection, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.readmitLocked(e, now)
}

func (t *Tracker) readmitLocked(e *Ejection, now time.Time) {
	if i := slices.Index(t.Ejections(), e); i >= 0 {
		e.slot.ReadmitOutlier(now)
		t.setEjectedLocked(slices.Delete(slices.Clone(t.Ejections()), i, i+1))
		close(e.ended)
	}
}

func (t *Tracker) setEjectedLocked(all []*Ejection) {
	t.ejected.Store(&all)
	t.publish(all)
}

// Ejections returns the present ejections, the oldest first. The caller must not change the slice.
func (t *Tracker) Ejections() []*Ejection { return *t.ejected.Load() }

// EjectionOf returns the ejection of a backend, or nil.
func (t *Tracker) EjectionOf(id string) *Ejection {
	if e := t.find(id); e != nil && e.slot.IsOutlier() {
		return e
	}
	return nil
}

func (t *Tracker) find(id string) *Ejection {
	for _, e := range t.Ejections() {
		if e.Backend.ID == id {
			return e
		}
	}
	return nil
}
