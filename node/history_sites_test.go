package node

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

// The services of TestHistories. A site is a service with a backend of its name. It has no listener, which would be a
// real socket, so its guard is --private.

type siteState string

const (
	siteAbsent  siteState = "absent"
	siteOpen    siteState = "open"
	siteGuarded siteState = "guarded"
)

// siteWrite is an operator's last change to a site.
type siteWrite struct {
	state  siteState
	writer *virtualPOP
}

// addSite adds a site with a new name at p, which may be of another mesh.
func (h *inventor) addSite(p *virtualPOP, state siteState) (app string) {
	app = h.newBackendID(p)
	p.setSite(app, state)
	h.must(p.create(app))
	return app
}

func (p *virtualPOP) setSite(app string, state siteState) {
	_, err := p.SetService(p.mesh.t.Context(), app, api.ServicePatch{SoftLimit: new(int64(50)), Private: new(state == siteGuarded)})
	p.mesh.must(err)
	p.mesh.sites[app] = siteWrite{state, p}
}

// removeSite is "service remove --with-backends".
func (p *virtualPOP) removeSite(app string) error {
	_, err := p.DeleteApp(p.mesh.t.Context(), app)
	if err == nil {
		p.mesh.sites[app] = siteWrite{siteAbsent, p}
	}
	return p.mesh.expectWeight(app, 0, err)
}

// removeAnySite removes a site whose last writes p has seen. So the removal must win.
func (h *inventor) removeAnySite(p *virtualPOP) error {
	for _, app := range slices.Backward(slices.Sorted(maps.Keys(h.sites))) {
		if h.sites[app].state != siteAbsent && h.weights[app] > 0 && p.checkSite(app) == nil && p.checkWrite(app) == nil {
			h.writers[app] = p
			return h.confirming(p, p.removeSite)(app)
		}
	}
	return errSkipped
}

// excuseLostSites stops expecting the changes that only removed POPs have had.
func (h *inventor) excuseLostSites() {
	maps.DeleteFunc(h.sites, func(app string, last siteWrite) bool {
		_, isKnown := h.weights[app]
		isCopied := slices.ContainsFunc(h.pops, func(q *virtualPOP) bool { return q.siteState(app) == last.state })
		return slices.Contains(h.removed, last.writer) && (!isKnown || !isCopied)
	})
}

func (p *virtualPOP) siteState(app string) siteState {
	snap := p.router.Snapshot()
	switch {
	case !slices.ContainsFunc(snap.Services, func(s mesh.Service) bool { return s.App == app }):
		return siteAbsent
	case snap.Closed[app] == "":
		return siteOpen
	}
	return siteGuarded
}

// checkSite returns an error if a site is lost, has lost its guard, or has returned after its removal.
func (p *virtualPOP) checkSite(app string) error {
	got, want := p.siteState(app), p.mesh.sites[app].state
	if got != want {
		return fmt.Errorf("site %s is %s at %s, want %s", app, got, p.name, want)
	}
	for _, b := range meshtest.Backends(p.router.Snapshot().Backends) {
		if b.App == app && want == siteAbsent && p.isAtDefault(app) {
			return fmt.Errorf("the default listener of %s serves %s of the removed site %s", p.name, b.ID, app)
		}
	}
	return nil
}

// watchSite fails if p departs from the last change to a site in the next seconds, even if a peer would mend that.
func (p *virtualPOP) watchSite(app string) {
	p.mesh.t.Helper()
	for began := time.Now(); time.Since(began) < 3*time.Second; time.Sleep(10 * time.Millisecond) {
		p.mesh.must(p.checkSite(app))
	}
}
