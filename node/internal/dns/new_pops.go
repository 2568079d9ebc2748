package dns

import (
	"time"

	"github.com/edgeproxy/edgeproxy/geo/steering"
)

// newPOPDuration is the time for which a POP counts as new after it has become ready. Public DNS sends
// clients to a new POP only if there is no other POP. If no POP has been ready for that long, as
// after the first start of a mesh, none counts as new: otherwise the oldest one would get all clients
// for a moment.
const newPOPDuration = 10 * time.Second

// readyPOP is the state of a POP that is ready, as this POP has seen it.
type readyPOP struct {
	since time.Time // zero: since before this process started
	new   bool      // it counts as new for newPOPDuration
}

// newPOPs finds the POPs that have become ready a short time ago.
type newPOPs struct {
	ready        map[string]readyPOP // the POPs that are ready, by name
	started      string              // this POP, unless this process has taken it over
	isolatedAt   time.Time           // when this POP last heard fewer than half of the other POPs
	membersKnown bool                // the POPs that were there before the start have been seen
}

// markNew sets New in the POPs that have become ready a short time ago. A POP that was silent only while
// this POP was probably cut off itself does not become new.
func (n *newPOPs) markNew(all []steering.POP, now time.Time) {
	if isIsolated(all) {
		n.isolatedAt = now
	}
	ready, added, established := map[string]readyPOP{}, []string{}, false
	for i := range all {
		p := &all[i]
		r, known := n.ready[p.Node]
		switch {
		case p.State == steering.Ready && !p.Silent:
			if !known {
				added = append(added, p.Node)
				if n.membersKnown || p.Node == n.started {
					r.since = now
				}
			}
		case !known || p.State != steering.Ready || now.Sub(n.isolatedAt) >= newPOPDuration:
			continue
		}
		ready[p.Node] = r
		established = established || now.Sub(r.since) >= newPOPDuration
	}
	for _, node := range added {
		ready[node] = readyPOP{ready[node].since, established}
	}
	for i := range all {
		r := ready[all[i].Node]
		all[i].New = r.new && now.Sub(r.since) < newPOPDuration && !all[i].Silent
	}
	n.ready = ready
}
