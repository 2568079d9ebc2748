package dispatch

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// IsOnlyHTTP1 reports whether all clients of an app reach its backends as HTTP/1 requests of a POP.
func IsOnlyHTTP1(snap *mesh.Snapshot, app string) bool {
	sendsOther := func(name string) bool {
		s := snap.Service(name)
		if s.HTTP == "" { // it relays TCP, unless only other services lead to it
			isTarget := snap.Sites[name] != nil || snap.NamedBy[name] != ""
			return len(s.Listen) > 0 || !isTarget
		}
		return s.HTTP == mesh.H2C && (slices.Contains(s.ServingApps(), app) || ReplayTargets(snap, name) != nil)
	}
	return !sendsOther(app) && !slices.ContainsFunc(Senders(snap, app), sendsOther)
}
