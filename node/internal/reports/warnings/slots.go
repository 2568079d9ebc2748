package warnings

import (
	"fmt"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/text/shellword"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// longQueue is how long a queue must last for a warning. Each burst makes a short one.
const longQueue = 2 * time.Second

// hasLongQueue leaves out the apps whose backends restart: those have warnings of their own.
func hasLongQueue(v *view, app string) bool {
	st := v.Requests[app]
	return st.Waiting > 0 && v.now.Sub(st.WaitingSince) >= longQueue && !v.Router.MayWait(route.Query{App: app}, v.now)
}

func waitingRequests(v *view) (all []api.Warning) {
	const text = "%s: requests wait for a slot at a full backend, %d of them now at POP %s; add a backend, or more workers and a higher --hard"
	for app, st := range v.Requests {
		if hasLongQueue(v, app) && !v.Router.Occupancy(app, v.now).BlamesStreams(true) {
			all = append(all, api.Warning{App: app, Text: fmt.Sprintf(text, app, st.Waiting, v.Self)})
		}
	}
	return all
}

func streamsHoldSlots(v *view) (all []api.Warning) {
	const text = "%s: WebSockets and event streams hold %d of its %d slots (--hard); " +
		"set --free-streams if they need no worker, as in Node or Go, or else add workers"
	hasStreams := len(v.Router.Slots.Streams()) > 0 // saves a pass over all backends
	for app := range v.Requests {
		requestsWait := hasLongQueue(v, app)
		if !hasStreams && !requestsWait {
			continue
		}
		if o := v.Router.Occupancy(app, v.now); o.BlamesStreams(requestsWait) {
			all = append(all, api.Warning{App: app, Text: fmt.Sprintf(text, app, o.Streams, o.Slots),
				Command: "edgeproxy service set " + shellword.Quote(app) + " --free-streams"})
		}
	}
	return all
}
