package backlog

import "time"

// A listener can have several names: links to its socket, or the loopback addresses of a wildcard bind. Two gates for
// one queue would take each other for another proxy, and open. So the first gate that looks at a listener is its
// primary gate. Each further one becomes an alias, and Gates.Of returns the primary in its place.

// aliasLasts is the time after which an alias looks again, because a link can get another target.
const aliasLasts = time.Second

// claimLocked looks at the listen queue, and reports whether it is seen and g is its primary gate.
func (g *Gate) claimLocked() (q listenQueue, isPrimary bool) {
	if g.isPruned { // it must not return to byCookie
		return listenQueue{}, false
	}
	q, isSeen := g.listener.look()
	if q.cookie != g.cookie {
		g.gates.byCookie.CompareAndDelete(g.cookie, g)
		g.cookie = q.cookie
	}
	if isSeen {
		if first, _ := g.gates.byCookie.LoadOrStore(q.cookie, g); first != g {
			g.primary.Store(first.(*Gate))
			return q, false
		}
	}
	g.primary.Store(nil)
	return q, isSeen
}

// checkedPrimary returns the gate that g is an alias of, or nil.
func (g *Gate) checkedPrimary() *Gate {
	if g.primary.Load() == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if now := time.Now(); now.Sub(g.usedAt) > aliasLasts {
		g.usedAt = now
		g.claimLocked()
	}
	return g.primary.Load()
}
