package dispatch

import (
	"slices"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// IsOnlyTCP reports whether no POP sends HTTP requests of its own to the backends of an app.
func IsOnlyTCP(snap *mesh.Snapshot, app string) bool {
	speaksHTTP := func(name string) bool { return snap.Service(name).HTTP != "" || snap.Sites[name] != nil }
	return !speaksHTTP(app) && !slices.ContainsFunc(Senders(snap, app), speaksHTTP)
}

// HTTPApps returns all apps for which IsOnlyTCP is false. It reads each service once.
func HTTPApps(snap *mesh.Snapshot) map[string]bool {
	apps := make(map[string]bool, len(snap.Services))
	for app := range snap.Sites {
		apps[app] = true
	}
	for i := range snap.Services {
		s := &snap.Services[i]
		if s.HTTP == "" && snap.Sites[s.App] == nil {
			continue
		}
		apps[s.App] = true
		for _, share := range s.SendTo {
			apps[share.App] = true
		}
		if s.Fallback != "" {
			apps[s.Fallback] = true
		}
	}
	return apps
}

// IsCountedAtPOP reports whether the POP of a backend sees each slot that is taken there, and so can keep its hard limit.
// A link does not show where an HTTP request ends.
func IsCountedAtPOP(snap *mesh.Snapshot, b *mesh.Backend) bool {
	return mesh.ReachIsOnePOP(b.At) && IsOnlyTCP(snap, b.App)
}
