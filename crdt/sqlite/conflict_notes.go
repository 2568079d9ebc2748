package sqlite

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/conflicts"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	maxNotes = 100    // that a POP keeps; it drops the oldest
	maxFound = 10_000 // in one transaction, with repeats

	// dropsGuardBit is set in the column until_ms for Note.DropsGuard, because all releases share the table's columns.
	dropsGuardBit = 1 << 62
)

// ConflictNotes returns the notes about concurrent changes that are kept at this mesh time, the oldest first.
// It does not access the disk.
func (s *Store) ConflictNotes(now time.Time) []conflicts.Note {
	notes := s.notes.Load()
	if notes == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(*notes), func(n conflicts.Note) bool { return !n.IsKept(now.UnixMilli()) })
}

func (s *Store) publishNotesLocked(p *replica) {
	if known := s.notes.Load(); p.attached && (known == nil || !mesh.SameSlice(*known, p.notes)) {
		s.notes.Store(new(p.notes))
	}
}

// addNotes adds notes, each in the place of an earlier one about the same thing. It skips a lost update unless a
// removal has won.
func (b *batch) addNotes(found []conflicts.Note) error {
	if len(found) == 0 {
		return nil
	}
	if err := b.flush(); err != nil {
		return err
	}
	var keys []crdt.Key
	for _, n := range found {
		if n.IsLostUpdate() {
			keys = append(keys, n.Removed)
		}
	}
	slices.SortFunc(keys, crdt.Key.Compare)
	records, err := b.get(slices.Compact(keys))
	if err != nil {
		return err
	}
	notes, now := slices.Clone(b.notes), b.Now()
	for _, n := range found {
		if n.IsLostUpdate() && !isRemoval(records[n.Removed]) {
			continue
		}
		n.Begin(now)
		if i := slices.IndexFunc(notes, func(old conflicts.Note) bool { return old.Removed == n.Removed && old.App == n.App }); i >= 0 {
			n.DropsGuard = n.DropsGuard || notes[i].DropsGuard
			notes = slices.Delete(notes, i, i+1)
		}
		notes = append(notes[max(len(notes)+1-maxNotes, 0):], n)
	}
	return b.setNotes(notes)
}

// endNotes ends the notes that have expired, whose row is back, or whose subject was changed after they were found.
func (b *batch) endNotes(changes []change) error {
	if len(b.notes) == 0 {
		return nil
	}
	now := b.Now()
	notes := slices.DeleteFunc(slices.Clone(b.notes), func(n conflicts.Note) bool {
		return !n.IsKept(now) || slices.ContainsFunc(changes, func(w change) bool { return w.now.Key == n.Removed && w.now.Live() })
	})
	for _, part := range newParts(changes) {
		next, err := b.describe(part)
		if err != nil {
			return err
		}
		for i, n := range notes {
			isLater := part.stamp.Origin == b.self || next.Time.Milli() > n.Found
			if isLater && next.IsAbout(n) {
				notes[i].End()
			}
			if isLater && next.ChangesAccessOf(n) {
				notes[i].DropsGuard = false
			}
		}
	}
	return b.setNotes(notes)
}

// setNotes replaces the notes in memory and in the file.
func (b *batch) setNotes(notes []conflicts.Note) error {
	if slices.Equal(notes, b.notes) {
		return nil
	}
	b.notes = notes
	if err := b.c.exec(b.ctx, "DELETE FROM crdt_conflicts"); err != nil {
		return unlessTableIsMissing(err)
	}
	var values []any
	for _, n := range notes {
		if n.DropsGuard {
			n.Until |= dropsGuardBit
		}
		values = append(values, n.Removed.Table, []byte(n.Removed.PK), n.App, n.Text, n.Found, n.Until)
	}
	return b.execRows(values, 6, func(n int) string {
		return "INSERT INTO crdt_conflicts (tbl, pk, app, note, found_ms, until_ms) VALUES " + tuples(n, 6)
	})
}

func (p *replica) loadNotes(ctx context.Context, c *conn) error {
	p.notes = nil
	return unlessTableIsMissing(c.eachRow(ctx, func(rows *sql.Rows) error {
		var n conflicts.Note
		var pk []byte
		if rows.Scan(&n.Removed.Table, &pk, &n.App, &n.Text, &n.Found, &n.Until) == nil { // a damaged note must not stop replication
			n.Removed.PK = string(pk)
			n.DropsGuard, n.Until = n.Until&dropsGuardBit != 0, n.Until&^dropsGuardBit
			p.notes = append(p.notes, n)
		}
		return nil
	}, "SELECT tbl, pk, app, note, found_ms, until_ms FROM crdt_conflicts ORDER BY rowid LIMIT ?", maxNotes))
}

// unlessTableIsMissing returns err, or nil if the statement has failed for lack of its table.
func unlessTableIsMissing(err error) error {
	if resultCode(err) == codeError {
		return nil
	}
	return err
}
