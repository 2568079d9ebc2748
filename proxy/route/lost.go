package route

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// A client loses its backend if that is ejected, down or disabled. It then stays at its new one, because each move can
// cost a session. It returns only if it has to wait there. All this needs the router's bindings to be an Affinity.

// loss is the first backend that an address has lost, so that a rolling restart can end with the old distribution.
// The next loss replaces one that is still away, because a deploy may have removed it.
type loss struct {
	backend string
	at      time.Time
}

// Lost returns the backend to which the key can return and the time of its loss, or "".
func (a *Affinity) Lost(k Key, now time.Time) (backend string, at time.Time) {
	s := a.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.bindings[k].lost; l != nil && now.Sub(l.at) < affinity.LostCookieTTL {
		return l.backend, l.at
	}
	return "", time.Time{}
}

// SetLost sets the result of Lost. The key forgets it when its binding expires or leads to that backend.
func (a *Affinity) SetLost(k Key, backend string, at time.Time) {
	s := a.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if b, ok := s.bindings[k]; ok && b.backend != backend {
		b.lost = &loss{backend, at}
		s.bindings[k] = b
	}
}

// bindAddress binds an address to the chosen backend, and notes if it has lost another one.
func (r *Router) bindAddress(k Key, c Choice, now time.Time) {
	if r.affinity == nil {
		r.bindings.Put(k, c.Backend.ID, now)
		return
	}
	mayMove := c.Reason != ReasonAffinity // or a late response would undo a move
	left := r.affinity.put(k, c.Backend.ID, mayMove, now)
	works := func(id string) bool { return r.table.Load().target(id).works(now) }
	if left != "" && !works(left) && !works(r.lostBy(k, now)) {
		r.affinity.SetLost(k, left, now)
	}
}

// lostBy returns the backend to which an address can return, or "".
func (r *Router) lostBy(k Key, now time.Time) (backend string) {
	if r.affinity != nil {
		backend, _ = r.affinity.Lost(k, now)
	}
	return backend
}

// ReturnIfCrowded is called while a request waits long at a backend. It binds the address to the one that it has lost, if
// that has less than half the load. own is the number of requests on the client's connection.
func (r *Router) ReturnIfCrowded(k Key, backend string, own int, now time.Time) {
	lost := r.lostBy(k, now)
	if lost == "" {
		return
	}
	t, o := r.table.Load(), r.newPickOptions(nil, now, 0)
	if bound, _ := r.bindings.Get(k, now); bound == backend && o.hasTwiceTheRequests(t.target(bound), t.target(lost), own) {
		r.bindings.Put(k, lost, now)
	}
}

// ShouldReturn is the decision of ReturnIfCrowded for a browser. The tokens name its present backend and the lost one.
func (r *Router) ShouldReturn(q Query, token, lostToken string, own int, now time.Time) bool {
	t, o := r.tableFor(q), r.newPickOptions(nil, now, 0)
	return o.hasTwiceTheRequests(t.tokenTarget(q.App, token, now), t.tokenTarget(q.App, lostToken, now), own)
}
