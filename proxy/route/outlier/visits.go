package outlier

import (
	"sync"

	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// servedSlots lists the backends that have served a visitor lately, so that an idle POP need not look at all.
type servedSlots struct {
	mu    sync.Mutex
	slots []*route.Slot
}

// Served records that a visitor has got a status below 400 from a backend, other than a redirect for /.
func (t *Tracker) Served(slot *route.Slot, isHomePage bool) {
	slot.Visits().AddServed(isHomePage)
	t.markServed(slot)
	if c := t.comparisonOf(slot); c != nil {
		c.update(func() { c.servedAny, c.servedHome = true, c.servedHome || isHomePage })
	}
}

// Redirected records that a visitor has got a redirect for /. That may start a trial. It proves nothing, because a web
// server often redirects without asking the app.
func (t *Tracker) Redirected(slot *route.Slot) { t.markServed(slot) }

func (t *Tracker) markServed(slot *route.Slot) {
	if isFirst := slot.Visits().Touch(); isFirst {
		t.served.mu.Lock()
		defer t.served.mu.Unlock()
		t.served.slots = append(t.served.slots, slot)
	}
}

// TakeServed returns the backends that have served a visitor since the last call, also while ejection is off.
func (t *Tracker) TakeServed() []*route.Slot {
	t.served.mu.Lock()
	defer t.served.mu.Unlock()
	slots := t.served.slots
	t.served.slots = nil
	for _, slot := range slots {
		slot.Visits().Mark()
	}
	return slots
}
