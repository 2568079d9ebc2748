package route

import (
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// Key is the client and the app of a binding.
type Key = affinity.ClientKey

// Bindings remember which backend a client had. Implementations are safe for
// concurrent use and do not block: both are called for every connection.
type Bindings interface {
	// Get returns the backend that the key is bound to and that has not expired at now.
	Get(k Key, now time.Time) (backend string, ok bool)
	// Put binds the key, or renews its binding, as of now.
	Put(k Key, backend string, now time.Time)
	// Len returns the number of bindings.
	Len() int
}

// A client loses its backend if that is ejected, down or disabled. It then stays at its new one, because each move can
// cost a session. It returns only if it has to wait there. All this needs the router's bindings to be an affinity.Addresses.

// bindAddress binds an address to the chosen backend, and notes if it has lost another one.
func (r *Router) bindAddress(k Key, c Choice, now time.Time) {
	if r.affinity == nil {
		r.bindings.Put(k, c.Backend.ID, now)
		return
	}
	mayMove := c.Reason != ReasonAffinity // or a late response would undo a move
	left := r.affinity.Move(k, c.Backend.ID, mayMove, now)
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
