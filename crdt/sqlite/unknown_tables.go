package sqlite

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// A newer edgeproxy can have tables that this version does not know. Their rows have
// records, but no table that shows them. The records are merged, replicated, repaired and
// deleted like all others. After an upgrade, this POP creates the table and writes the rows
// to it.

// Limits for records of unknown tables. New records beyond them are refused, with an error
// that names the reason. Once this POP knows the table, a repair brings them.
const (
	maxUnknownBytes  = 32 << 20 // bytes
	maxUnknownTables = 64
)

// isUnknown reports whether this version does not know the table.
func (p *replica) isUnknown(table string) bool { return p.table(table) == nil }

// unknownSize returns the size of the record if its table is unknown, or 0.
func (p *replica) unknownSize(rec crdt.Record) int {
	if rec.Key == (crdt.Key{}) || !p.isUnknown(rec.Table) {
		return 0
	}
	return rec.Size()
}

// checkUnknownKey returns an error if no row can have this key.
func checkUnknownKey(key crdt.Key) error {
	if columns, err := key.Columns(); err != nil || len(columns) == 0 || slices.Contains(columns, crdt.Value{}) {
		return errors.New("the replicated row's primary key is empty or invalid")
	}
	return nil
}

// checkUnknownQuota returns an error if there is no space for a new record of an unknown
// table. added contains the sizes that the batch is about to add. Changes to existing
// records are always accepted, so that deletes are not lost.
func (b *batch) checkUnknownQuota(rec crdt.Record, added map[string]int) error {
	if !b.isUnknown(rec.Table) {
		return nil
	}
	tables, used := map[string]bool{}, rec.Size()
	for _, sizes := range []map[string]int{b.unknownBytes, b.unknownAdded, added} {
		for table, bytes := range sizes {
			used += bytes
			tables[table] = true
		}
	}
	switch {
	case !tables[rec.Table] && len(tables) >= maxUnknownTables:
		return fmt.Errorf("this POP has no table %q, which comes from a newer edgeproxy version, and can store at most %d such tables: upgrade this POP", rec.Table, maxUnknownTables)
	case used > maxUnknownBytes:
		return fmt.Errorf("this POP has no table %q, which comes from a newer edgeproxy version, and can store at most %d MiB of such tables: upgrade this POP", rec.Table, maxUnknownBytes>>20)
	}
	return nil
}

// countUnknown adds the change to the size of the unknown tables.
func (b *batch) countUnknown(w change) {
	table := w.now.Table
	if !b.isUnknown(table) {
		return
	}
	if b.unknownAdded == nil {
		b.unknownAdded = map[string]int{}
	}
	b.unknownAdded[table] -= b.unknownSize(w.old)
	if !w.remove {
		b.unknownAdded[table] += b.unknownSize(w.now)
	}
}

// Tables returns the names of the tables of which this POP can send records: its own, and
// those of newer versions. It does not access the disk.
func (s *Store) Tables() []string {
	if list := s.tableNames.Load(); list != nil {
		return *list
	}
	return nil
}

// listTablesLocked updates the result of Tables.
func (s *Store) listTablesLocked() {
	var list []string
	if s.replica != nil {
		for _, t := range s.replica.tables {
			list = append(list, t.Name)
		}
		list = append(list, slices.Sorted(maps.Keys(s.replica.unknownBytes))...)
	}
	if old := s.tableNames.Load(); old == nil || !slices.Equal(*old, list) {
		s.tableNames.Store(&list)
	}
}
