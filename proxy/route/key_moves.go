package route

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/internal/marks"
)

// If a service ends connections to backends that are down and to those that are drained, its streams also follow their key,
// unless that is the address.

func followsKeys(s *mesh.Service) bool {
	return s.EndConnections.Down && s.EndConnections.Drained && s.AffinityKey != string(mesh.KeyAddress)
}

// HasFollowingStreams reports whether any service has streams that follow their key.
func (r *Router) HasFollowingStreams() bool {
	return slices.ContainsFunc(r.Snapshot().Services, func(s mesh.Service) bool { return s.AffinityKey != "" && followsKeys(&s) })
}

// KeyMovedTo returns the backend to which a stream at the backend from must follow its key, or nil. isInDoubt says that
// this POP's last connect to it failed. A stream at the fallback stays, because a backend that flaps would end it each time.
func (r *Router) KeyMovedTo(q Query, from string, now time.Time) (to *mesh.Backend, isInDoubt bool) {
	t := r.tableFor(q)
	bound := r.keys.Get(t.keyOf(&q), now)
	if bound == from {
		return nil, false
	}
	target := t.target(bound)
	service, hasService := t.Snapshot.BackendService(q.App)
	if target == nil || !hasService || !followsKeys(service) || target.Slot.is(marks.Down|marks.Outlier|hangingUp, now) {
		return nil, false
	}
	app := target.Backend.App
	if own := rowOf(t.Snapshot, from); own == nil || own.App != app {
		sp := t.splits[q.App]
		isAtFallback := own != nil && own.App == service.Fallback && !sp.hasShare(own.App)
		if getsClients := sp == nil && app == q.App || sp.hasShare(app); isAtFallback || !getsClients {
			return nil, false
		}
	}
	return target.Backend, target.Slot.is(marks.FailedConnect|marks.Ejected, now)
}
