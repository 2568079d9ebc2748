package monitor

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/outlier"
)

// Records returns the records that are worth saving, by the id of their backend.
func (p *Prober) Records() map[string]Record {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := map[string]Record{}
	for id, state := range p.backends {
		if !state.NextTrial.IsZero() || state.Trust != untried {
			all[id] = state.Record
		}
	}
	return all
}

// Changes returns a number that grows when Records should be saved again.
func (p *Prober) Changes() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changes
}

// Restore continues with the Records of an earlier process of this POP.
func (p *Prober) Restore(all map[string]Record) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, record := range all {
		p.backends[id] = &probed{Record: record}
	}
	p.prunedFor = nil
}

// Forget clears the records of the backends that serve a site, so that its next visitors bring new trials.
func (p *Prober) Forget(site string) {
	snap := p.router.Snapshot()
	apps := append(snap.Service(site).ServingApps(), site)
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.backends, func(id string, _ *probed) bool {
		b, exists := snap.Backend(id)
		return exists && (slices.Contains(apps, b.App) || slices.Contains(snap.Sites[b.App], site))
	})
	p.changes++
}

// prune forgets the backends that are gone.
func (p *Prober) prune() {
	snap := p.router.Snapshot()
	p.mu.Lock()
	defer p.mu.Unlock()
	if snap == p.prunedFor {
		return
	}
	p.prunedFor = snap
	maps.DeleteFunc(p.backends, func(id string, state *probed) bool {
		b, exists := snap.Backend(id)
		return !exists || b.Deleted || state.Endpoint != endpointOf(b)
	})
}

// Misleading is a backend that serves visitors and fails probes. It is never ejected, and probes find none of its outages.
type Misleading struct {
	ID, App string
	Site    string // for which "service accept" clears the record
	Cause   string // how it fails
}

// Misleading returns the misleading backends, sorted by id. It omits those for which the prober is off anyway.
func (p *Prober) Misleading() (all []Misleading) {
	p.mu.Lock()
	for id, state := range p.backends {
		if state.Trust == misleading {
			all = append(all, Misleading{ID: id, Cause: state.Cause})
		}
	}
	p.mu.Unlock()
	for i := range all {
		if b, exists := p.router.Snapshot().Backend(all[i].ID); exists && b.Routable() {
			if r, isOn := p.prepare(b, p.pageOf(b), forTrial); isOn {
				all[i].App, all[i].Site = b.App, r.page.Site
			}
		}
	}
	slices.SortFunc(all, func(a, b Misleading) int { return cmp.Compare(a.ID, b.ID) })
	return slices.DeleteFunc(all, func(m Misleading) bool { return m.Site == "" })
}

// state returns a copy of the state of a backend.
func (p *Prober) state(b *mesh.Backend) probed {
	p.mu.Lock()
	defer p.mu.Unlock()
	return *p.stateLocked(b)
}

// noteVisitor records that a backend has served a visitor, and reports whether its trial is due.
func (p *Prober) noteVisitor(b *mesh.Backend, now time.Time) (isDue bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.stateLocked(b)
	state.servedAt = now
	return !now.Before(state.NextTrial)
}

// noteReturn records the end of an ejection. disproved is the failure of / that a visitor has contradicted, or nil.
func (p *Prober) noteReturn(e *outlier.Ejection, returned lastReturn, disproved *Reply) {
	all := visitsOf(p.router.Slots.Get(e.Backend.ID))
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.stateLocked(e.Backend)
	if state.returned = returned; disproved != nil {
		state.atTrial = all
		p.setLocked(state, state.afterDisproof(*disproved, e.HasServedHome(), returned.at))
	}
}
