package sqlite

import (
	"database/sql"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/internal/removals"
	"github.com/edgeproxy/edgeproxy/internal/conflicts"
	"github.com/edgeproxy/edgeproxy/internal/retirement"
)

// A first file is the routing.db that a POP finds at its first start, as from an image or a provisioning script. Its rows
// lose to removals. But the file may also have a backend that the mesh has never had, such as one named after its machine.
// Without its service, that backend would be public at the default listener. So the rows that guard it return with it.

// ownMeshAfter is the time for which a POP must have run before a removal, so that its first file counts as another mesh.
const ownMeshAfter = time.Hour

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
		isGuard, err := merge.addsWhatIsGuarded(c.firstFile(), owner)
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

// isAddedBy reports whether the row will exist, and only the side of this origin has had it.
func (r pendingRow) isAddedBy(file crdt.Origin) bool {
	isOnOneSide := r.local.Live() != r.arrived.Live()
	return r.merged.Live() && isOnOneSide && retirement.Owners(r.merged)[file] > 0
}

// addsWhatIsGuarded reports whether a first file adds what the rows of this owner guard: the owner itself, or the only
// backends of a service's or a client rule's app.
func (m pendingMerge) addsWhatIsGuarded(file crdt.Origin, owner pendingRow) (bool, error) {
	guardsApp := owner.merged.Table != Backends.Name && owner.app() != ""
	if isAdded := owner.isAddedBy(file); isAdded || !guardsApp {
		return isAdded, nil
	}
	keys, err := m.backendsOf(owner.app())
	if err != nil {
		return false, err
	}
	adds := false
	for _, key := range keys {
		switch backend, err := m.row(key); {
		case err != nil:
			return false, err
		case backend.app() != owner.app():
		case backend.isAddedBy(file):
			adds = true
		case takesClients(backend.merged):
			return false, nil
		}
	}
	return adds, nil
}

// backendsOf returns the backends that an app has on either side.
func (m pendingMerge) backendsOf(app string) ([]crdt.Key, error) {
	keys := slices.Clone(m.backends[app])
	err := m.b.c.eachRow(m.b.ctx, func(rows *sql.Rows) error {
		id, err := scanValue(rows)
		keys = append(keys, crdt.Key{Table: Backends.Name, PK: crdt.PK(id)})
		return err
	}, "SELECT +id FROM backends WHERE app = ?", app)
	return keys, err
}

// takesClients reports whether a backend exists, and is not disabled.
func takesClients(backend crdt.Record) bool {
	isDisabled := backend.Cell("healthy").Value == crdt.IntValue(0) || backend.Cell("deleted").Value == crdt.IntValue(1)
	return backend.Live() && !isDisabled
}
