package sqlite

import (
	"context"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/internal/removals"
)

// The table crdt_mesh names the mesh of a file. A POP that opens the file of another mesh marks its rows, see forks.go.

// Mesh identifies the mesh of a POP. Its methods must not call the Store.
type Mesh interface {
	// ID returns the name of the mesh, which can change.
	ID() string
	// HasHad reports whether ID has ever returned this name.
	HasHad(id string) bool
}

// readMeshID returns the name of the file's mesh, or "" if it has none.
func readMeshID(ctx context.Context, c *conn) (id string, err error) {
	_, err = c.queryRow(ctx, []any{&id}, "SELECT key_id FROM crdt_mesh")
	return id, unlessTableIsMissing(err)
}

func writeMeshID(ctx context.Context, c *conn, id string) error {
	return c.exec(ctx, "INSERT OR REPLACE INTO crdt_mesh (id, key_id) VALUES (1, ?)", id)
}

// UpdateMeshID writes the name of the mesh into the file if it has changed. Otherwise it does not access the disk.
func (s *Store) UpdateMeshID(ctx context.Context) error {
	var isDue bool
	err := s.readReplica(ctx, func(p *replica) error {
		isDue = p.Mesh != nil && p.Mesh.ID() != p.meshID
		return nil
	})
	if err != nil || !isDue {
		return err
	}
	return s.withReplica(ctx, func(p *replica) error {
		id := p.Mesh.ID()
		err := s.commitLocked(ctx, true, func(b *batch) error { return writeMeshID(b.ctx, b.c, id) })
		if err == nil {
			p.meshID = id
		}
		return err
	})
}

// isOfOtherMesh reports whether a file names a mesh that this POP does not know.
func (p *replica) isOfOtherMesh(k controlRow) bool {
	return p.Mesh != nil && k.meshID != "" && !p.Mesh.HasHad(k.meshID)
}

// claimForMesh writes the name of this POP's mesh into the file. If the file was of another mesh, it marks the rows.
// isOwnFile says that this POP has been the last to use the file, so the POP itself has moved.
func (b *batch) claimForMesh(k controlRow, isOwnFile bool) error {
	if b.Mesh == nil {
		return nil
	}
	b.meshID = b.Mesh.ID()
	if err := writeMeshID(b.ctx, b.c, b.meshID); err != nil || !b.isOfOtherMesh(k) {
		return err
	}
	var records []crdt.Record
	isRegistered := map[crdt.Key]bool{}
	err := b.scan(b.ctx, b.c, "", func(rec crdt.Record, damaged error) error {
		if damaged == nil && rec.Table == Registrations.Name && rec.Live() {
			isRegistered[ownerOfKey(rec.Key)] = true
		}
		getsMark := rec.Live() || isOwnFile && isRemoval(rec)
		if damaged == nil && getsMark && isExported(rec.Key) && len(rec.Cells) < maxColumns {
			records = append(records, clone(rec))
		}
		return nil
	})
	if err != nil {
		return err
	}
	// A marked row is new to every peer. So the backend of an agent that has left would return without its registration.
	records = slices.DeleteFunc(records, func(rec crdt.Record) bool { return isRegistered[ownerOfKey(rec.Key)] })
	mark, now := removals.MarkForked, b.Now()
	if isOwnFile {
		mark = removals.MarkLeft
	}
	for _, rec := range records {
		b.heads[b.self], b.changedHeads[b.self] = b.seq()+1, true
		b.put(change{old: rec, now: mark(rec, now, b.self, b.seq())})
	}
	return b.flush()
}

// isExported reports whether "edgeproxy export" has rows of this kind. Tokens and devices are not among them, so their
// removal counts in any mesh.
func isExported(key crdt.Key) bool {
	switch ownerOfKey(key).Table {
	case Services.Name, Backends.Name, ClientRules.Name, DNSRecords.Name, DefaultApps.Name:
		return isRecorded(key.Table)
	}
	return false
}
