package retirement

import (
	"errors"
	"fmt"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// A list is replicated as a record with one column. No table of SQLite shows it.
const (
	Table  = "retired_origins"
	Column = "heads"
)

// ErrDamaged is returned for work that needs a list which cannot be read.
var ErrDamaged = errors.New("a list of ended POPs is damaged in the database, and no other POP has sent a copy")

// Key returns the key of the record with a marker's list.
func Key(marker crdt.Origin) crdt.Key {
	return crdt.Key{Table: Table, PK: crdt.PK(crdt.TextValue(marker.Node))}
}

// IsList reports whether the record belongs to Table.
func IsList(rec crdt.Record) bool { return rec.Table == Table }

// DecodeRecord is Decode for the list in a record. It also returns an error if the record would change or delete a list.
func DecodeRecord(rec crdt.Record) (marker crdt.Origin, heads []crdt.Range, err error) {
	list, _ := rec.Cell(Column).Value.Any().([]byte)
	if marker, heads, err = Decode(list); err != nil {
		return marker, nil, err
	}
	if rec.Key != Key(marker) || !rec.Dead.IsZero() {
		return marker, nil, fmt.Errorf("the list of ended POPs %s cannot be changed or deleted", rec.Key)
	}
	return marker, heads, nil
}
