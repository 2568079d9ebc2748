package warnings

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/text/shellword"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// buffersFullFor is how long a warning stays after the last body that could not wait in a file.
const buffersFullFor = time.Minute

func buffersFull(v *view) []api.Warning {
	return warnIf(v.BufferFault != nil && v.now.Sub(v.BufferFaultAt) < buffersFullFor,
		"%s cannot buffer large bodies, so slow clients hold places at backends: %v", v.Self, v.BufferFault)
}

func requestsNotStored(v *view) []api.Warning {
	return warnIf(v.RequestsFault != nil, "%s cannot update its file of failed and slow requests, so a restart loses the new ones: %v", v.Self, v.RequestsFault)
}

// WebsiteHint returns the command that makes an app a web site, or "" if the app has a service or belongs to one.
func WebsiteHint(snap *mesh.Snapshot, app string) string {
	if app == "" || snap.Service(app).Mode != "" || snap.NamedBy[app] != "" || snap.Sites[app] != nil {
		return ""
	}
	return "if it is a web site: edgeproxy service add " + shellword.Quote(app) + " --website --host NAME --cert acme"
}

// WebsiteAdvice returns a warning if nothing limits the requests that a web site sends to its backends. An overloaded
// app then queues requests whose clients have left, and works on them for minutes.
func WebsiteAdvice(snap *mesh.Snapshot, app string) []string {
	hasBackends := slices.ContainsFunc(snap.Backends, func(b mesh.Backend) bool { return b.App == app && !b.Deleted })
	unlimited := slices.IndexFunc(snap.Backends, func(b mesh.Backend) bool { return b.App == app && !b.Deleted && b.HardLimit == 0 })
	if s := snap.Service(app); !s.Buffer || unlimited < 0 && (hasBackends || s.HardLimit > 0) {
		return nil
	}
	command := "service set " + shellword.Quote(app)
	if unlimited >= 0 { // a backend keeps its own limit
		command = "backend set " + shellword.Quote(snap.Backends[unlimited].ID)
	}
	return []string{"the site has no hard limit, so a short overload can leave it down for minutes; give the number of requests " +
		"that one backend can serve at once, such as its workers: edgeproxy " + command + " --hard NUMBER"}
}
