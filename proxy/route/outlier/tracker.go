// Package outlier holds the state of outlier ejection. An outlier accepts connections, but fails the POP's own
// requests while another backend of its app, the witness, passes them. A failed visitor proves nothing, because
// visitors choose what fails. It only starts a comparison.
//
//	tracker.Doubt(backend, slot, cause, now)       // the proxy: a visitor has failed
//	c := <-tracker.Comparisons()                   // the prober asks c.Backend and tracker.Witness
//	c.Fail(mayBeLoad)                              // from now on requests wait, see Tracker.Hold
//	e := tracker.Eject(c, reason, witness, now)    // or tracker.Dismiss(c, pause, now)
//	tracker.Readmit(e, now)                        // the backend passes again
//
// The package has no clock and does no I/O. The requests and the verdicts are in health/monitor.
package outlier

import (
	"maps"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

const (
	maxComparisons  = 16               // at a time, at one POP
	minPause        = time.Second      // between two comparisons of a backend
	sameClientPause = 10 * time.Second // the same, if one client causes both
)

// Tracker has the comparisons and the outliers of one POP. It is safe for concurrent use.
type Tracker struct {
	router  *route.Router
	off     atomic.Bool
	started chan *Comparison
	served  servedSlots

	// Requests read these two without a lock. Writers replace them, and hold mu.
	running atomic.Pointer[map[*route.Slot]*Comparison]
	ejected atomic.Pointer[[]*Ejection] // the oldest first

	mu     sync.Mutex
	pauses map[pauseKey]time.Time // when each ends
}

// pauseKey names the backend that gets no comparison for a while, and for which clients.
type pauseKey struct {
	slot   *route.Slot
	client netip.Addr
	isAll  bool
}

// NewTracker returns a tracker that ejects backends of the router.
func NewTracker(router *route.Router) *Tracker {
	t := &Tracker{router: router, started: make(chan *Comparison, maxComparisons), pauses: map[pauseKey]time.Time{}}
	t.running.Store(&map[*route.Slot]*Comparison{})
	t.ejected.Store(new([]*Ejection))
	return t
}

// SetEnabled turns ejection on or off. It is on at first. The next Tick after turning it off readmits all outliers.
func (t *Tracker) SetEnabled(enabled bool) { t.off.Store(!enabled) }

// IsEnabled returns the last value of SetEnabled.
func (t *Tracker) IsEnabled() bool { return !t.off.Load() }

// Comparisons returns the comparisons that Doubt starts. The receiver must end each with Eject or Dismiss.
func (t *Tracker) Comparisons() <-chan *Comparison { return t.started }

// MayJudge reports whether a backend can become an outlier: ejection is on, the backend runs an app and has no
// check policy, and another backend of that app works.
func (t *Tracker) MayJudge(b *mesh.Backend, now time.Time) bool {
	return t.IsEnabled() && b.Routable() && b.Checks == "" && !b.IsDirectory() && t.router.HasWitness(b, now)
}

// Witness returns the backend of the same app that would get the visitors of b. It returns nil if there is none, or
// if all are full.
func (t *Tracker) Witness(b *mesh.Backend, now time.Time, random uint64) *mesh.Backend {
	return t.router.Witness(b, now, random)
}

// Cause is the reason for a comparison.
type Cause struct {
	Client netip.Addr // zero for the note of another POP
	ByWait bool       // the backend has not responded, so it may be silent to everybody
}

// Doubt counts a failed visitor and starts a comparison, unless one runs, has just ended, or could not eject.
func (t *Tracker) Doubt(b *mesh.Backend, slot *route.Slot, cause Cause, now time.Time) {
	slot.Visits().AddFailed()
	t.Compare(b, slot, cause, now)
}

// Compare is Doubt for a backend at which no visitor is known to have failed.
func (t *Tracker) Compare(b *mesh.Backend, slot *route.Slot, cause Cause, now time.Time) {
	if t.comparisonOf(slot) != nil || slot.IsOutlier() || !t.MayJudge(b, now) || !t.router.MayEjectOutlier(b, now) {
		return
	}
	cause.Client = affinity.KeyOf("", cause.Client).Client
	t.mu.Lock()
	defer t.mu.Unlock()
	running := *t.running.Load()
	isPaused := now.Before(t.pauses[pauseKey{slot: slot, isAll: true}]) || now.Before(t.pauses[pauseKey{slot: slot, client: cause.Client}])
	if isPaused || running[slot] != nil || slot.IsOutlier() || len(running) == maxComparisons {
		return
	}
	c := &Comparison{Backend: b, Slot: slot, Cause: cause}
	running = maps.Clone(running)
	running[slot] = c
	t.running.Store(&running)
	t.started <- c // it has room for all that run
}

func (t *Tracker) comparisonOf(slot *route.Slot) *Comparison { return (*t.running.Load())[slot] }

// Dismiss ends a comparison without an ejection. The backend gets no other during the pause, which is at least a second.
func (t *Tracker) Dismiss(c *Comparison, pause time.Duration, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dismissLocked(c, pause, now)
}

func (t *Tracker) dismissLocked(c *Comparison, pause time.Duration, now time.Time) {
	t.pauses[pauseKey{slot: c.Slot, isAll: true}] = now.Add(max(pause, minPause))
	t.pauses[pauseKey{slot: c.Slot, client: c.Cause.Client}] = now.Add(sameClientPause)
	t.endComparisonLocked(c)
}

func (t *Tracker) endComparisonLocked(c *Comparison) {
	running := maps.Clone(*t.running.Load())
	delete(running, c.Slot)
	t.running.Store(&running)
	c.update(func() { c.ended = true })
}

// Tick must be called once a second. It ends the ejections that have lost their ground, and follows the notes of other POPs.
func (t *Tracker) Tick(now time.Time) {
	snap := t.router.Snapshot()
	for _, e := range t.Ejections() {
		if b, exists := snap.Backend(e.Backend.ID); !exists || !e.slot.IsOutlier() || !t.MayJudge(b, now) {
			t.Readmit(e, now)
		}
	}
	t.followNotes(snap, now)
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.pauses, func(_ pauseKey, end time.Time) bool { return !now.Before(end) })
}
