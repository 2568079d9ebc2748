package outlier

import (
	"sync"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Comparison asks whether a backend, the suspect, is an outlier. It is safe for concurrent use.
type Comparison struct {
	Backend *mesh.Backend
	Slot    *route.Slot
	Cause   Cause

	held atomic.Int64 // requests that wait

	mu                    sync.Mutex
	failed, isNoLoad      bool // the suspect has failed a request of the POP, and in a way that load does not explain
	servedAny, servedHome bool // a visitor of the suspect, since the start
	ended                 bool
	released              chan struct{} // is closed when the hold ends; nil without a hold
}

// Fail records that the suspect has failed the POP's own request, or is silent. mayBeLoad means that an overload
// looks the same: 503, a reset or a timeout. New requests for the suspect wait while the failure stands.
func (c *Comparison) Fail(mayBeLoad bool) {
	c.update(func() { c.failed, c.isNoLoad = true, c.isNoLoad || !mayBeLoad })
}

// Stands reports whether Fail was called, and no visitor has shown the contrary. One that got / from the suspect
// does. If the failure may be load, any served visitor does.
func (c *Comparison) Stands() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.standsLocked()
}

func (c *Comparison) standsLocked() bool {
	return c.failed && !c.servedHome && (!c.servedAny || c.isNoLoad)
}

// update makes a change under the lock, and then begins or ends the hold.
func (c *Comparison) update(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	switch holds := c.standsLocked() && !c.ended; {
	case holds && c.released == nil:
		c.released = make(chan struct{})
	case !holds && c.released != nil:
		close(c.released)
		c.released = nil
	}
}

// Hold is the wait of one request for the verdict on a suspect.
type Hold struct {
	Released   <-chan struct{} // is closed when the request should pick a backend again
	comparison *Comparison
}

// End must be called when the request has stopped waiting.
func (h Hold) End() { h.comparison.held.Add(-1) }

// IsSuspect reports whether a comparison of the backend runs. It takes no lock.
func (t *Tracker) IsSuspect(slot *route.Slot) bool { return t.comparisonOf(slot) != nil }

// Hold counts a request as waiting for the verdict on a backend. It returns false if the request need not wait.
func (t *Tracker) Hold(slot *route.Slot) (Hold, bool) {
	c := t.comparisonOf(slot)
	if c == nil {
		return Hold{}, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.released == nil {
		return Hold{}, false
	}
	c.held.Add(1)
	return Hold{c.released, c}, true
}

// Held returns the number of requests that wait for verdicts on the backends of an app.
func (t *Tracker) Held(app string) (n int64) {
	for _, c := range *t.running.Load() {
		if c.Backend.App == app {
			n += c.held.Load()
		}
	}
	return n
}
