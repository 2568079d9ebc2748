package links

import (
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/linkslots"
)

// A pool can open its next connection before this POP has seen the end of the last one. So a client waits before it is refused.
const (
	closeLag     = 20 * time.Millisecond
	inheritedLag = 300 * time.Millisecond // an older process reports every 250 ms
	slotPoll     = 4 * time.Millisecond
)

// admit implements mux.Config.Admit. Checks and connections that may carry HTTP requests are not counted.
func (t *Links) admit(id string, mayRefuse bool, timeout time.Duration) (*linkslots.Count, bool) {
	snap := t.router.Snapshot()
	b, exists := snap.Backend(id) // not for the ID of a check
	if !exists {
		return nil, true
	}
	if mayCarryHTTP := !mayRefuse && !dispatch.IsOnlyTCP(snap, b.App); mayCarryHTTP {
		return nil, true
	}
	began, maxWait := time.Now(), timeout/2 // the client's POP must get the answer within timeout
	for mayRefuse && t.router.AwaitsOlder(route.Query{App: b.App}) && time.Since(began) < maxWait {
		time.Sleep(slotPoll)
	}
	for {
		count, ok := t.router.AdmitLink(id, mayRefuse)
		if ok || time.Since(began) >= min(releaseLag(count), maxWait) {
			return count, ok
		}
		time.Sleep(slotPoll)
	}
}

// releaseLag returns the time by which a count can miss the end of a connection.
func releaseLag(count *linkslots.Count) time.Duration {
	if count.HasInherited() {
		return inheritedLag
	}
	return closeLag
}
