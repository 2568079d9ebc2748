package sqlite

import (
	"hash/maphash"

	"github.com/edgeproxy/edgeproxy/mesh"
)

// Checksum sums up the rows that a reader has received, in a complete image and the changes after it.
// If a Scan has the same sum, the reader has missed nothing. The zero value is ready to use.
type Checksum struct {
	byBackend map[uint64]uint64 // sum of the rows of each backend, by the hash of its id
	backends  uint64            // sum of byBackend
	others    []tableSum        // of the other tables, which ReadChanges may reuse
	rest      uint64            // sum of others
}

type tableSum struct {
	rows [][]any
	sum  uint64
}

// update reads only the rows that have changed.
func (t *tableSum) update(table string, rows [][]any) {
	for removed, added := range mesh.RowChanges(t.rows, rows) {
		if removed != nil {
			t.sum -= hashRow(table, removed)
		}
		if added != nil {
			t.sum += hashRow(table, added)
		}
	}
	t.rows = rows
}

// Update replaces the rows that the image has read again: all of them if it is complete.
func (c *Checksum) Update(img *Image) {
	if img.Changed == nil || c.byBackend == nil {
		*c = Checksum{byBackend: make(map[uint64]uint64, len(img.Backends)), others: make([]tableSum, len(img.tables()))}
	}
	for _, id := range img.Changed {
		key := hashRow("", []any{id})
		c.backends -= c.byBackend[key]
		delete(c.byBackend, key)
	}
	c.rest = 0
	for i, part := range img.tables() {
		other := &c.others[i]
		if part.table.isOfBackends() {
			for _, row := range *part.rows {
				hash := hashRow(part.table.Name, row)
				c.byBackend[hashRow("", []any{part.table.backendOf(row)})] += hash
				c.backends += hash
			}
		} else if !mesh.SameSlice(other.rows, *part.rows) {
			other.update(part.table.Name, *part.rows)
		}
		c.rest += other.sum
	}
}

// Sum returns the checksum. It does not depend on the order of rows, and is valid only in this process.
func (c *Checksum) Sum() uint64 { return c.backends + c.rest }

// hashSeed makes hashes of rows comparable within this process.
var hashSeed = maphash.MakeSeed()

// hashRow returns a hash of the table's name and of the values, which have SQLite's five types.
func hashRow(table string, row []any) uint64 {
	hash := maphash.String(hashSeed, table)
	for _, value := range row {
		var kind, content uint64 // 0 for NULL
		switch v := value.(type) {
		case int64:
			kind, content = 1, uint64(v)
		case float64:
			kind, content = 2, maphash.Comparable(hashSeed, v)
		case string:
			kind, content = 3, maphash.String(hashSeed, v)
		case []byte:
			kind, content = 4, maphash.Bytes(hashSeed, v)
		}
		hash = maphash.Comparable(hashSeed, [3]uint64{hash, kind, content})
	}
	return hash
}
