package monitor

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// maxStandIns limits the backends of an app among which Missed looks for one without trouble.
const maxStandIns = 16

// Missed is a backend that fails visitors and passes probes, so it is not ejected.
type Missed struct {
	Backend *mesh.Backend
	Check   mesh.Check // that it has now
	Page    outcome.FailedPage
}

// Missed returns the backends for which a better health check may help: their app has another one without trouble.
func (p *Prober) Missed(now time.Time) (all []Missed) {
	for id, passedAt := range p.passesSince(now.Add(-outcome.TroubleTime)) {
		b, exists := p.router.Snapshot().Backend(id)
		if !exists || p.monitor.checkOf(b).Kind == mesh.CheckOff {
			continue
		}
		trouble, isSerious := p.router.Slots.Get(id).Visits().Trouble(now)
		if isSerious && passedAt.After(trouble.Since) && p.getsClients(b, now) && p.hasStandIn(b, now) {
			all = append(all, Missed{b, p.monitor.checkOf(b), trouble.Page})
		}
	}
	return all
}

// passesSince returns when backends have passed their last probe, by id.
func (p *Prober) passesSince(since time.Time) map[string]time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := map[string]time.Time{}
	for id, state := range p.backends {
		if state.passedAt.After(since) {
			all[id] = state.passedAt
		}
	}
	return all
}

func (p *Prober) getsClients(b *mesh.Backend, now time.Time) bool {
	_, _, why := p.router.Load(b, now)
	return why == route.Included || why == route.Full
}

// hasStandIn reports whether a backend without trouble could take the clients of b. With a check policy the check
// has another job, such as finding the primary.
func (p *Prober) hasStandIn(b *mesh.Backend, now time.Time) bool {
	return b.Checks == "" && slices.ContainsFunc(p.router.Usable(b.App, maxStandIns, now), func(other *mesh.Backend) bool {
		_, fails := p.router.Slots.Get(other.ID).Visits().Trouble(now)
		return other.App == b.App && !fails
	})
}
