package tables

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// lastImage is the result of the loader's last read, so that the next one costs only what has
// changed since.
type lastImage struct {
	at       sqlite.Moment   // zero: read all rows
	snapshot *mesh.Snapshot  // as it was before publish excluded backends
	expired  map[string]bool // the registered backends that it leaves out
	orphaned map[string]string
	invalid  map[string]bool // the rows of backends that it lacks, by ID
	rest     mesh.Rows       // the tables that are not about backends
	checksum uint64          // of all rows
}

// update returns the snapshot after the changes in img, or false if all rows must be read. If only backends
// have changed, it parses nothing else. It also keeps the client rules if they have not changed.
func (last lastImage) update(img *sqlite.Image, positions map[geo.Region]geo.Vector) (*mesh.Snapshot, bool) {
	rows := restOf(img)
	if sameOtherTables(rows, last.rest) {
		return last.snapshot.UpdateBackends(withBackends(mesh.Rows{}, img), img.Changed, positions)
	}
	rows = withBackends(rows, img)
	if !mesh.SameSlice(rows.ClientRules, last.rest.ClientRules) {
		return last.snapshot.Update(rows, img.Changed, positions)
	}
	rows.ClientRules = nil
	snap, ok := last.snapshot.Update(rows, img.Changed, positions)
	if !ok {
		return nil, false
	}
	snap.ClientRules = last.snapshot.ClientRules
	for _, p := range last.snapshot.Problems {
		if p.Table == sqlite.ClientRules.Name {
			snap.Problems = append(snap.Problems, p)
		}
	}
	return snap, true
}

// forgetLast makes the next refresh read all rows, in case a change was missed.
func (l *Loader) forgetLast() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetLastLocked()
}

// forgetLastLocked keeps the invalid rows, because telemetry is also written before the next refresh. It keeps the
// snapshot for its parsed services.
func (l *Loader) forgetLastLocked() {
	l.last = lastImage{invalid: l.last.invalid, snapshot: l.last.snapshot}
}

// checksum returns the checksum of the rows that the snapshot was made from.
func (l *Loader) checksum() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last.checksum
}

// readLocked reads the tables and makes a snapshot. If it can, it reads only the rows of backends
// that have changed. The image may lack the backends. Unless always is set, the snapshot is nil if the
// last one has the same rows.
func (l *Loader) readLocked(ctx context.Context, always bool) (*sqlite.Image, *mesh.Snapshot, error) {
	positions := maps.Clone(l.positions)
	maps.Copy(positions, l.reported)
	var dependents []string
	for {
		img, err := l.store.ReadChanges(ctx, l.last.at, dependents...)
		if err != nil {
			return nil, nil, err
		}
		l.rows.Update(img)
		if img.Changed == nil {
			earlier := cmp.Or(l.last.snapshot, &mesh.Snapshot{Self: l.self})
			return img, l.acceptLocked(img, earlier.WithRows(withBackends(restOf(img), img), positions)), nil
		}
		if !always && l.rows.Sum() == l.last.checksum && maps.Equal(l.last.expired, l.expired) {
			l.last.at, l.last.rest = img.At, restOf(img) // the next image shares these slices
			return img, nil, nil
		}
		snap, ok := l.last.update(img, positions)
		if !ok {
			l.forgetLastLocked()
			continue
		}
		dependents = snap.Dependents(l.last.snapshot)
		isUnread := func(id string) bool { _, found := slices.BinarySearch(img.Changed, id); return !found }
		if !slices.ContainsFunc(dependents, isUnread) {
			return img, l.acceptLocked(img, snap), nil
		}
	}
}

// acceptLocked makes an image and its snapshot the last ones. It returns the snapshot with the expired backends.
func (l *Loader) acceptLocked(img *sqlite.Image, snap *mesh.Snapshot) *mesh.Snapshot {
	orphaned, invalid := orphanedRegistrations(img), invalidBackends(img, snap)
	if img.Changed != nil {
		keepUnchanged(orphaned, l.last.orphaned, img.Changed)
		keepUnchanged(invalid, l.last.invalid, img.Changed)
	}
	snap = snap.WithExpired(l.expired)
	l.last = lastImage{at: img.At, snapshot: snap, expired: l.expired, orphaned: orphaned, invalid: invalid, rest: restOf(img), checksum: l.rows.Sum()}
	img.Backends = nil // the snapshot has them; 100,000 take 40 MB, which publishing needs too
	return snap
}

// keepUnchanged copies the entries of old whose ids are not among the changed ones, which are sorted.
func keepUnchanged[V any](to, old map[string]V, changed []string) {
	for id, v := range old {
		if _, isChanged := slices.BinarySearch(changed, id); !isChanged {
			to[id] = v
		}
	}
}

// FromImage returns the snapshot of tables that were read without a Loader.
func FromImage(self mesh.POP, img *sqlite.Image, positions map[geo.Region]geo.Vector) *mesh.Snapshot {
	return mesh.NewSnapshot(self, withBackends(restOf(img), img), positions)
}

// BackendsOf returns the valid backends of an image, without what they inherit from services.
func BackendsOf(img *sqlite.Image) mesh.Backends {
	return mesh.NewSnapshot(mesh.POP{}, withBackends(mesh.Rows{}, img), nil).Backends
}

// restOf returns the rows that belong to no backend.
func restOf(img *sqlite.Image) mesh.Rows {
	return mesh.Rows{Services: img.Services, PopStatus: img.PopStatus, Maintenance: img.PopMaintenance, DNSRecords: img.DNSRecords,
		ServiceCerts: img.ServiceCerts, Certs: img.Certs, CertOrders: img.CertOrders, CertKeys: img.CertKeys, Tokens: img.Tokens,
		ClientRules: img.ClientRules, ServiceOpts: img.ServiceOptions, NamedOptions: img.Options, DefaultApps: img.DefaultApps}
}

// withBackends adds the rows that belong to backends.
func withBackends(rows mesh.Rows, img *sqlite.Image) mesh.Rows {
	rows.Backends, rows.Options, rows.Pops, rows.Registrations = img.Backends, img.BackendOptions, img.BackendPops, img.Registrations
	rows.NamedOptions = slices.Concat(img.NamedOfBackends, rows.NamedOptions)
	return rows
}

// sameOtherTables reports whether the store has reused all tables that are not about backends.
func sameOtherTables(a, b mesh.Rows) bool {
	tables := func(r mesh.Rows) [][][]any {
		return [][][]any{r.Services, r.Maintenance, r.DNSRecords, r.ServiceCerts, r.Certs, r.CertOrders, r.CertKeys,
			r.Tokens, r.ClientRules, r.ServiceOpts, r.NamedOptions, r.PopStatus, r.DefaultApps}
	}
	return slices.EqualFunc(tables(a), tables(b), mesh.SameSlice)
}

// orphanedRegistrations returns the registrations without a backend, each with the POP that
// received its last heartbeat.
func orphanedRegistrations(img *sqlite.Image) map[string]string {
	if len(img.Registrations) == 0 {
		return map[string]string{}
	}
	exists := make(map[any]bool, len(img.Backends))
	for _, row := range img.Backends {
		if id, ok := row[0].(string); ok {
			exists[id] = true
		}
	}
	orphaned := map[string]string{}
	for _, row := range img.Registrations {
		if id, ok := row[0].(string); ok && !exists[id] {
			orphaned[id], _ = sqlite.Registrations.Value(row, "pop").(string)
		}
	}
	return orphaned
}
