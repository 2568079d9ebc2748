package sqlite

import (
	"database/sql"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/conflicts"
	"github.com/edgeproxy/edgeproxy/crdt/internal/removals"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
)

// A first file is the routing.db that a POP finds at its first start, as from an image or a provisioning script. Its rows
// lose to removals. But the file may also have a backend that the mesh has never had, such as one named after its machine.
// Without its service, that backend would be public at the default listener. So the rows that guard it return with it.

// ownMeshAfter is the time for which a POP must have run before a removal, so that its first file counts as another mesh.
// A POP that was started to join has done so by then.
const ownMeshAfter = time.Minute

// firstFile returns the origin that has adopted the row from its first file.
func (c collision) firstFile() crdt.Origin {
	adoption, _ := removals.Adoption(c.row)
	return adoption.Origin
}

// isOfNewPOP reports whether the row is from the first file of a POP that has started after the removal, or just before it.
// now is mesh time in milliseconds, because a removal can be dated in the future.
func (c collision) isOfNewPOP(now int64) bool {
	started, removed := time.Unix(int64(c.firstFile().Epoch), 0), time.UnixMilli(min(c.removal.Time.Milli(), now))
	return c.firstFile() != crdt.Origin{} && removed.Sub(started) < ownMeshAfter
}

// resolveFirstFiles returns the rows of first files that guard something which their file adds to the mesh, and notes about
// the other rows. Call it before arrived is merged.
func (b *batch) resolveFirstFiles(all []collision, arrived []crdt.Record) (guards []crdt.Record, notes []conflicts.Note, err error) {
	if len(all) == 0 {
		return nil, nil, nil
	}
	merge, collides := newPendingMerge(b, arrived), map[crdt.Key]bool{}
	for _, c := range all {
		collides[c.row.Key] = true
	}
	for _, c := range all {
		owner, err := merge.row(ownerOfKey(c.row.Key))
		if err != nil {
			return nil, nil, err
		}
		isGuard, err := merge.addsWhatIsGuarded(c, owner)
		switch isOption := owner.merged.Key != c.row.Key; {
		case err != nil:
			return nil, nil, err
		case isGuard:
			guards = append(guards, c.row)
		case !isOption || !collides[owner.merged.Key]: // otherwise the note about its owner is enough
			notes = append(notes, conflicts.IgnoredRow(c.row.Key, owner.app(), c.removal.Origin.Node, c.firstFile().Node))
		}
	}
	return guards, notes, nil
}

// pendingMerge shows the rows as a merge will leave them. It works alike at the POP with the first file and at its peers.
type pendingMerge struct {
	b        *batch
	arrived  map[crdt.Key]crdt.Record
	backends map[string][]crdt.Key // those of arrived, by app
}

func newPendingMerge(b *batch, arrived []crdt.Record) pendingMerge {
	m := pendingMerge{b, map[crdt.Key]crdt.Record{}, map[string][]crdt.Key{}}
	for _, rec := range arrived {
		if m.arrived[rec.Key] = rec; rec.Table == Backends.Name {
			app := conflicts.Write{Owner: rec}.App()
			m.backends[app] = append(m.backends[app], rec.Key)
		}
	}
	return m
}

// pendingRow is a row before and after the merge.
type pendingRow struct{ local, arrived, merged crdt.Record }

func (m pendingMerge) row(key crdt.Key) (pendingRow, error) {
	local, err := m.b.get([]crdt.Key{key})
	r := pendingRow{local: local[key], arrived: m.arrived[key]}
	r.merged = crdt.Merge(r.local, r.arrived)
	r.merged.Key = key
	return r, err
}

// app returns the app of a service, a backend or a client rule. Of a row that the merge deletes, it is the app that the row has had.
func (r pendingRow) app() string {
	for _, rec := range []crdt.Record{r.merged, r.local, r.arrived} {
		if rec.Live() {
			return conflicts.Write{Owner: rec}.App()
		}
	}
	return conflicts.Write{Owner: r.merged}.App()
}

// isAdded reports whether a row will exist, and is new to the mesh of a collision's removal. It may be from a further
// new POP, which has met the one with the first file before.
func (m pendingMerge) isAdded(c collision, r pendingRow) (bool, error) {
	if isOnOneSide := r.local.Live() != r.arrived.Live(); !isOnOneSide || !r.merged.Live() {
		return false, nil
	}
	if retirement.Owners(r.merged)[c.firstFile()] > 0 { // the heads may have an earlier part of that file
		return true, nil
	}
	isKnown, err := m.b.hasWriter(c.heads, r.merged)
	return !isKnown, err
}

// addsWhatIsGuarded reports whether the merge adds what a row of this owner guards: the owner itself, or the only
// backends of a service's or a client rule's app.
func (m pendingMerge) addsWhatIsGuarded(c collision, owner pendingRow) (bool, error) {
	guardsApp := owner.merged.Table != Backends.Name && owner.app() != ""
	if isAdded, err := m.isAdded(c, owner); isAdded || !guardsApp || err != nil {
		return isAdded, err
	}
	backends, err := m.backendsOf(owner.app())
	if err != nil {
		return false, err
	}
	adds := false
	for _, backend := range backends {
		switch isAdded, err := m.isAdded(c, backend); {
		case err != nil:
			return false, err
		case isAdded:
			adds = true
		case takesClients(backend.merged):
			return false, nil
		}
	}
	return adds, nil
}

// backendsOf returns the backends of an app, from both sides.
func (m pendingMerge) backendsOf(app string) (all []pendingRow, err error) {
	keys := slices.Clone(m.backends[app])
	err = m.b.c.eachRow(m.b.ctx, func(rows *sql.Rows) error {
		id, err := scanValue(rows)
		keys = append(keys, crdt.Key{Table: Backends.Name, PK: crdt.PK(id)})
		return err
	}, "SELECT +id FROM backends WHERE app = ?", app)
	for i := 0; i < len(keys) && err == nil; i++ {
		var backend pendingRow
		if backend, err = m.row(keys[i]); backend.app() == app {
			all = append(all, backend)
		}
	}
	return all, err
}

// takesClients reports whether a backend exists, and is not disabled.
func takesClients(backend crdt.Record) bool {
	isDisabled := backend.Cell("healthy").Value == crdt.IntValue(0) || backend.Cell("deleted").Value == crdt.IntValue(1)
	return backend.Live() && !isDisabled
}
