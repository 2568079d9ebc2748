package sqlite

import (
	"database/sql"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/conflicts"
	"github.com/edgeproxy/edgeproxy/crdt/history"
)

// A change that knows of another one has the later timestamp. So if a change arrives after this POP has made a later
// one, neither knew of the other. Only then is the history decoded, and package conflicts compares the two.

// maxCompared is the number of this POP's latest changes, or parts of them, with which an arrived one is compared.
const maxCompared = 500

// noteConflicts ends and adds notes after records were merged. parts are those of the history among them, and found has
// the notes of keepRemovals.
func (b *batch) noteConflicts(merged []change, parts []historyPart, found []conflicts.Note) error {
	if err := b.endNotes(merged); err != nil {
		return err
	}
	var late []historyPart
	for _, p := range parts {
		switch at := p.stamp.Time.Milli(); {
		case p.stamp.Origin.Node == b.self.Node: // the file had lost it
			b.recorder.intactSince = max(b.recorder.intactSince, at+1)
		case p.isSparing: // it only keeps rows as they were
		case at <= b.recorder.lastAt && !b.predatesJoin(p.stamp):
			late = append(late, p)
		}
	}
	more, err := b.compareWithLocal(late)
	if err != nil {
		return err
	}
	return b.addNotes(append(found, more...))
}

// compareWithLocal returns the notes about arrived changes and the later ones of this POP.
func (b *batch) compareWithLocal(arrived []historyPart) (notes []conflicts.Note, err error) {
	if len(arrived) == 0 {
		return nil, nil
	}
	earliest := slices.MinFunc(arrived, func(a, b historyPart) int { return a.stamp.Compare(b.stamp) })
	local, err := b.localChangesSince(earliest.stamp.Time.Milli())
	if err != nil || len(local) == 0 {
		return nil, err
	}
	for _, part := range arrived {
		remote, err := b.describe(part)
		if err != nil {
			return nil, err
		}
		for _, own := range local {
			if own.Time >= max(part.stamp.Time, remote.Time) && len(notes) < maxFound {
				notes = append(notes, conflicts.Between(remote, own)...)
			}
		}
	}
	return notes, nil
}

// localChangesSince returns the changes of this POP since a time, the latest first. It leaves out those of insertAgain.
func (b *batch) localChangesSince(ms int64) (all []conflicts.Change, err error) {
	// This POP's rows are in the order of time, so only the end of the table is read. The + keeps SQLite from using the index.
	const query = `SELECT id, changed FROM changes WHERE +id >= ?1 AND +id < ?2 AND at_ms >= ?3 AND (author, via) IS NOT (?5, ?6) AND rowid > coalesce(
		(SELECT rowid FROM changes WHERE +id >= ?1 AND +id < ?2 AND at_ms < ?3 ORDER BY rowid DESC LIMIT 1), 0)
		ORDER BY rowid DESC LIMIT ?4`
	var parts []historyPart
	err = b.c.eachRow(b.ctx, func(rows *sql.Rows) error {
		var p historyPart
		err := rows.Scan(&p.id, &p.rows)
		parts = append(parts, p)
		return err
	}, query, b.self.Node+":", b.self.Node+";", max(ms, b.recorder.intactSince), maxCompared, sparingAuthor.Name, sparingAuthor.Via)
	for i := 0; i < len(parts) && err == nil; i++ {
		var c conflicts.Change
		c, err = b.describe(parts[i])
		all = append(all, c)
	}
	return all, err
}

// historyPart is a row of the table changes.
type historyPart struct {
	id    string
	rows  []byte     // see history.Decode
	stamp crdt.Stamp // with the time of its rows if that is later, see partTime

	isSparing bool // insertAgain has made it
}

// newParts returns the parts of the history that changes add.
func newParts(changes []change) (parts []historyPart) {
	for _, w := range changes {
		if w.now.Table != Changes.Name || w.old.Cells != nil {
			continue
		}
		cell := w.now.Cell("changed")
		if rows, ok := cell.Value.Any().([]byte); ok {
			rowTime, _ := w.now.Cell("at_ms").Value.Any().(int64)
			cell.Stamp.Time = max(cell.Stamp.Time, crdt.At(rowTime))
			isSparing := w.now.Cell("author").Value == crdt.TextValue(sparingAuthor.Name) && w.now.Cell("via").Value == crdt.TextValue(sparingAuthor.Via)
			parts = append(parts, historyPart{textKey(w.now.Key), rows, cell.Stamp, isSparing})
		}
	}
	return parts
}

// describe decodes a part of the history.
func (b *batch) describe(part historyPart) (conflicts.Change, error) {
	rows, _ := history.Decode(part.rows) // a damaged part is a gap in the history
	var keys []crdt.Key
	for _, r := range rows {
		keys = append(keys, ownerOf(r))
	}
	slices.SortFunc(keys, crdt.Key.Compare) // get reads those of one table together
	owners, err := b.get(slices.DeleteFunc(keys, func(k crdt.Key) bool { return b.table(k.Table) == nil }))
	writes := make([]conflicts.Write, len(rows))
	for i, r := range rows {
		key := ownerOf(r)
		writes[i] = conflicts.Write{Row: r, Owner: crdt.Record{Key: key, Cells: owners[key].Cells}}
	}
	id, _, _ := strings.Cut(part.id, "/")
	return conflicts.Describe(id, writes), err
}

// textKey returns the primary key of a row, or "" if that is no text.
func textKey(key crdt.Key) string {
	id, _ := primaryKey(key)
	text, _ := id.Any().(string)
	return text
}
