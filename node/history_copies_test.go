package node

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
)

// The steps of TestHistories in which a backup, an image or a file made by hand meets later changes. Each begins in a
// healthy mesh, and leaves its partition, or the POP that is joining, to the faults of the next steps.

// copySteps are further steps of a history in which POPs keep the tombstones of removals.
var copySteps = strings.Fields(`restore restore lone-restore site-move split drill own-file lone-own-file script month-old-disk month-old-image`)

// longAbsence is more than the 30 days after which some tombstones go.
const longAbsence = 35 * 24 * time.Hour

// meetCopy takes one of the copySteps. Those that concern one POP of the mesh are at p.
func (h *inventor) meetCopy(step string, p *virtualPOP) error {
	hasRoom := len(h.pops) < maxPOPs
	canSkipDays := !h.onPlatform && len(h.removed) == 0 // see planCorrection and awaitClocks
	chosen := map[string]struct {
		isPossible bool
		take       func()
	}{
		"restore":         {true, func() { h.restoreWithPeers(p) }},
		"lone-restore":    {true, h.restoreAlone},
		"site-move":       {hasRoom, func() { h.moveSite(p, false) }},
		"split":           {hasRoom, func() { h.moveSite(p, true) }},
		"drill":           {hasRoom, func() { h.joinAfterDrill(p) }},
		"own-file":        {true, func() { h.placeFileInMesh(p) }},
		"lone-own-file":   {true, h.placeFileAlone},
		"script":          {hasRoom, func() { h.startFromImage(0) }},
		"month-old-image": {hasRoom && canSkipDays, func() { h.startFromImage(longAbsence) }},
		"month-old-disk":  {p != h.pops[0] && canSkipDays, func() { h.returnAfterAMonth(p) }},
	}[step]
	if !chosen.isPossible || len(h.rotation) > 0 {
		return errSkipped
	}
	h.endFaults()
	h.awaitClocks()
	h.t.Logf("%s begins at %s", step, p.name)
	chosen.take()
	return nil
}

// chance reports whether a step takes a variant, which it logs.
func (h *inventor) chance(variant string) bool {
	isTaken := h.random.IntN(2) == 0
	if isTaken {
		h.t.Log("variant:", variant)
	}
	return isTaken
}

// addSettledSite adds a site, and waits until all POPs of its mesh have it.
func (h *inventor) addSettledSite(p *virtualPOP, state siteState) (app string) {
	app = h.addSite(p, state)
	p.mesh.settle()
	return app
}

// backUp returns the path of a new backup.
func (p *virtualPOP) backUp() string {
	var content bytes.Buffer
	p.mesh.must(Backup(p.mesh.t.Context(), p.dir+"/routing.db", &content))
	path := p.mesh.t.TempDir() + "/backup.db"
	p.mesh.must(os.WriteFile(path, content.Bytes(), 0o600))
	return path
}

// restore restores a backup at p, which may be stopped for that. The command does not see the steps of the clocks, so
// after one it runs as on a machine whose clock is behind mesh time.
func (h *inventor) restore(p *virtualPOP, backup string) {
	if !p.isEphemeral() && h.chance("the POP is stopped for the restore") {
		p.stop()
	}
	_, err := Restore(h.t.Context(), p.dir+"/routing.db", backup, RestoreOptions{})
	h.must(err)
	p.start()
}

// restoreWithPeers restores a backup of any POP and any age. That must undo nothing, even at a POP that is cut off.
func (h *inventor) restoreWithPeers(p *virtualPOP) {
	first := h.pops[0]
	closed, removed := h.addSite(first, siteOpen), h.addSettledSite(first, siteGuarded)
	h.backups = append(h.backups, pick(h.random, h.pops).backUp())
	backup := pick(h.random, h.backups)
	first.setSite(closed, siteGuarded)
	h.must(first.removeSite(removed))
	h.settle()
	if h.chance("the POP is cut off, and has changes of its own") {
		h.net.Partition(p.ip)
		h.addSite(p, siteGuarded)
		if p != first && h.chance("the backup has changes that the POP lacks") {
			h.addSite(first, siteGuarded)
			backup = first.backUp()
		}
	}
	h.restore(p, backup)
	p.watchSite(closed)
	h.must(p.checkSite(removed))
}

// startAlone starts a POP with a mesh and a cluster key of its own. The caller stops it.
func (h *inventor) startAlone() *virtualPOP {
	other := newVirtualMesh(h.t, h.day, h.net)
	other.hosts, other.keepsRemovals = h.hosts, h.keepsRemovals
	other.skipped.Store(h.skipped.Load() + h.clockStep.Load())
	p := other.add(public)
	h.hosts = other.hosts
	p.start()
	other.settle()
	return p
}

// restoreAlone returns a POP without peers to its backup. That must be one change, whose undo brings the later ones back.
func (h *inventor) restoreAlone() {
	p := h.startAlone()
	defer p.stop()
	m := p.mesh
	closed, removed := h.addSite(p, siteOpen), h.addSettledSite(p, siteGuarded)
	backup, oldSites, oldWeights := p.backUp(), maps.Clone(m.sites), maps.Clone(m.weights)
	added := h.addSite(p, siteGuarded)
	oldSites[added], oldWeights[added] = siteWrite{siteAbsent, p}, 0
	p.setSite(closed, siteGuarded)
	m.must(p.update(closed))
	m.must(p.removeSite(removed))
	m.settle()
	laterSites, laterWeights, changes := m.sites, m.weights, p.changeCount()

	h.restore(p, backup)
	m.sites, m.weights = oldSites, oldWeights
	m.settle()
	if got := p.changeCount(); got != changes+1 {
		h.t.Fatalf("the history of %s has %d changes before the restore, and %d after it", p.name, changes, got)
	}

	latest, err := p.Changes(h.t.Context(), api.ChangeQuery{Limit: 1})
	h.must(err)
	_, err = p.Undo(h.t.Context(), api.Undo{Changes: []string{latest[0].Change}, Write: true})
	h.must(err)
	m.sites, m.weights = laterSites, laterWeights
	m.settle()
}

// moveSite moves a site from a machine with another cluster key to p, and then lets that machine join. In a split,
// a second site stays on the old machine, so the mesh removes its copy. Neither removal may count.
func (h *inventor) moveSite(p *virtualPOP, isSplit bool) {
	old := h.startAlone()
	defer old.mesh.stopAll()
	moved, second := h.addSite(old, siteGuarded), h.addSettledSite(old, siteGuarded)
	h.restore(p, old.backUp())
	for _, app := range []string{moved, second} {
		h.sites[app], h.weights[app], h.writers[app] = siteWrite{siteGuarded, p}, 1, p
	}
	h.settle()
	time.Sleep(time.Second)
	if isSplit {
		h.must(p.removeSite(second))
		h.settle()
		h.sites[second], h.weights[second], h.writers[second] = siteWrite{siteGuarded, old}, 1, old
	}
	h.must(old.removeSite(moved))
	h.joinWithRows(old)
}

// joinAfterDrill tries a backup on a spare machine, which joins after the mesh has removed a site. It must revive nothing.
func (h *inventor) joinAfterDrill(p *virtualPOP) {
	app := h.addSettledSite(h.pops[0], siteOpen)
	spare := h.startAlone()
	defer spare.mesh.stopAll()
	h.restore(spare, p.backUp())
	spare.mesh.sites, spare.mesh.weights = maps.Clone(h.sites), maps.Clone(h.weights)
	spare.mesh.settle()
	h.pops[0].setSite(app, siteGuarded)
	h.must(h.pops[0].removeSite(app))
	h.settle()
	h.joinWithRows(spare)
}

// joinWithRows gives a POP of another mesh the key of this one, as its warning "unknown cluster key" advises.
func (h *inventor) joinWithRows(p *virtualPOP) {
	time.Sleep(time.Second)
	if h.chance("both meshes confirm their removals first") {
		time.Sleep(purgeTime)
	}
	p.stop()
	p.mesh.remove(p)
	h.must(os.Remove(p.dir + "/routing.db.keys"))
	p.mesh, p.key, p.seed = h.virtualMesh, h.key, h.pops[0].ip
	h.pops = append(h.pops, p)
	h.startNew(p)
}

func (h *inventor) placeFileInMesh(p *virtualPOP) {
	app := h.addSettledSite(h.pops[0], siteGuarded)
	if h.chance("the POP is cut off") {
		h.net.Partition(p.ip)
	}
	h.placeFile(p, app)
}

func (h *inventor) placeFileAlone() {
	p := h.startAlone()
	defer p.stop()
	app := h.addSettledSite(p, siteGuarded)
	h.placeFile(p, app)
	p.restartAt(p.ip)
	p.mesh.settle()
}

// placeFile replaces the file of a running POP by one that has only the table backends, with a site's backend and a
// new one. They must apply, and the site must keep its guard.
func (h *inventor) placeFile(p *virtualPOP, app string) {
	id, script := h.newBackendID(p), &virtualPOP{mesh: p.mesh, dir: h.t.TempDir()}
	script.writeFirstFile(app, id)
	from, to := script.dir+"/routing.db", p.dir+"/routing.db"
	if h.chance("cp instead of mv") {
		content, err := os.ReadFile(from)
		h.must(err)
		h.must(os.WriteFile(to, content, 0o600))
	} else {
		h.must(os.Rename(from, to))
	}
	p.mesh.weights[app], p.mesh.weights[id], h.writers[app] = staleWeight, staleWeight, p
	p.mesh.await(settleTimeout, func() error { return p.checkWrite(id) })
	p.watchSite(app)
}

// startFromImage starts a POP whose first file has a site that was removed so long ago. The site must stay removed.
func (h *inventor) startFromImage(age time.Duration) {
	app := h.addSettledSite(h.pops[0], siteGuarded)
	h.must(h.pops[0].removeSite(app))
	h.settle()
	h.skip(age)
	h.joinWith(func(next *virtualPOP) {
		id := app
		if age == 0 || h.chance("the backend is new") {
			id = h.newBackendID(next)
			h.weights[id] = staleWeight
		}
		next.writeFirstFile(id)
		store, err := sqlite.Open(h.t.Context(), next.dir+"/routing.db") // adds the other tables
		h.must(err)
		h.must(store.Close())
		next.execute(fmt.Sprintf(`UPDATE backends SET app = '%s'; INSERT INTO services (app, soft_limit) VALUES ('%[1]s', 50);
			INSERT INTO options VALUES ('services/%[1]s/restrict_private', 'on')`, app))
	})
	if age > 0 && h.chance("a new site gets the name, and must inherit no option") {
		h.settle()
		_, err := h.pops[0].SetService(h.t.Context(), app, api.ServicePatch{SoftLimit: new(int64(70))})
		h.must(err)
		h.sites[app] = siteWrite{siteOpen, h.pops[0]}
	}
}

// returnAfterAMonth starts p with an edit of a site that the mesh has removed 35 days ago.
func (h *inventor) returnAfterAMonth(p *virtualPOP) {
	first := h.pops[0]
	app := h.addSettledSite(first, siteGuarded)
	p.editWhileOff(app)
	p.execute(fmt.Sprintf("UPDATE services SET soft_limit = 60 WHERE app = '%s'", app))
	h.await(settleTimeout, func() error { return first.Parts.Mesh.Forget(h.t.Context(), p.name) })
	h.must(first.removeSite(app))
	time.Sleep(time.Second)
	h.skip(longAbsence)
	p.start()
	h.await(settleTimeout, h.checkAllMet) // a forgotten POP would miss a change of keys
	h.awaitClocks()
}

// skip sets all clocks forward for good, and waits until the POPs can have purged what is due by then.
func (h *inventor) skip(d time.Duration) {
	if d > 0 {
		h.skipped.Add(int64(d))
		time.Sleep(purgeTime)
	}
}
