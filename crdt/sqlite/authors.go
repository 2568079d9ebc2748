package sqlite

import (
	"cmp"
	"context"
	"database/sql"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt/history"
)

// withAuthor returns a function that runs fn and records the author of its writes in crdt_authors. The author
// comes from ctx; without one, signed returns fn. If the author cannot be recorded, as in a file without
// replication, the write still succeeds.
func withAuthor(ctx context.Context, fn func(tx *Tx) error) func(tx *Tx) error {
	author, known := history.AuthorOf(ctx)
	if !known {
		return fn
	}
	return func(tx *Tx) error {
		var first, last int64
		var began float64
		_, unknown := tx.conn.queryRow(ctx, []any{&first, &began}, "SELECT coalesce(max(n), 0) + 1, julianday('now') FROM crdt_inbox")
		if err := fn(tx); err != nil || tx.err != nil || unknown != nil {
			return err
		}
		if _, err := tx.conn.queryRow(ctx, []any{&last}, "SELECT coalesce(max(n), 0) FROM crdt_inbox"); err == nil && last >= first {
			_ = tx.conn.exec(ctx, "INSERT OR REPLACE INTO crdt_authors (first, last, began, ended, author, via, undoes) VALUES (?, ?, ?, julianday('now'), ?, ?, ?)",
				first, last, began, author.Name, author.Via, author.Undoes)
		}
		return nil
	}
}

// signAsPOP records that a POP, and not an operator, has made the changes in crdt_inbox.
func (b *batch) signAsPOP() error {
	return b.c.exec(b.ctx, `INSERT OR REPLACE INTO crdt_authors (first, last, began, ended, author, via, undoes)
		SELECT min(n), max(n), 0, julianday('now'), '', ?, '' FROM crdt_inbox HAVING count(*) > 0`, history.ViaPOP)
}

// loadAuthors reads the authors of the entries in crdt_inbox.
func (b *batch) loadAuthors() error {
	if !b.History {
		return nil
	}
	if _, err := b.c.queryRow(b.ctx, []any{&b.latestEntry}, "SELECT coalesce(max(n), 0) FROM crdt_inbox"); err != nil {
		return err
	}
	known := map[int64]*recordedChange{}
	for _, c := range b.recorder.attributed {
		known[c.first] = c
	}
	var all []*recordedChange
	err := b.c.eachRow(b.ctx, func(rows *sql.Rows) error {
		c := &recordedChange{}
		if err := rows.Scan(&c.first, &c.last, &c.began, &c.ended, &c.author.Name, &c.author.Via, &c.author.Undoes); err != nil {
			return err
		}
		if k := known[c.first]; k != nil && k.began == c.began {
			c = k
		}
		all = append(all, c)
		return nil
	}, "SELECT first, last, began, ended, author, via, undoes FROM crdt_authors ORDER BY first")
	if resultCode(err) == codeError { // the table is gone, so no author is known
		err = nil
	}
	b.recorder.attributed = all
	return err
}

// changeOf returns the change to which an entry of crdt_inbox belongs. All entries without a recorded author
// up to now count as one change: programs wrote them directly to the file.
func (b *batch) changeOf(n int64, at float64) *recordedChange {
	r := &b.recorder
	i, found := slices.BinarySearchFunc(r.attributed, n, func(c *recordedChange, n int64) int { return cmp.Compare(c.first, n) })
	if !found {
		i--
	}
	if i >= 0 {
		if c := r.attributed[i]; n <= c.last && c.began <= at && at <= c.ended {
			return c
		}
	}
	for _, c := range r.unattributed {
		if n <= c.last {
			return c
		}
	}
	c := &recordedChange{last: b.latestEntry, author: history.Author{Via: history.ViaSQL}}
	r.unattributed = append(r.unattributed, c)
	return c
}

// maxWatchedChanges limits the changes among which WatchHistory looks for that of one write.
const maxWatchedChanges = 100

// WatchHistory is called before a write of the author in ctx. The function that it returns is called after the write,
// and returns the id of its change. That is "" if nothing has changed, if the history cannot be read, or if the author
// has made another change at the same time.
func (s *Store) WatchHistory(ctx context.Context) (changeID func() string) {
	var before uint64
	beforeErr := s.withReplica(ctx, func(p *replica) error {
		err := s.makeTimedRecordsLocked(ctx)
		before = p.recorder.last
		return err
	})
	if beforeErr != nil {
		return func() string { return "" }
	}
	return func() string {
		var ids []string
		err := s.withReplica(ctx, func(*replica) (err error) {
			ids, err = s.authorsChangesLocked(ctx, before)
			return err
		})
		if err != nil || len(ids) != 1 {
			return ""
		}
		return ids[0]
	}
}

// authorsChangesLocked returns the ids of the changes that the author in ctx has made at this POP after the one with a number.
func (s *Store) authorsChangesLocked(ctx context.Context, after uint64) (ids []string, err error) {
	if err := s.makeTimedRecordsLocked(ctx); err != nil {
		return nil, err
	}
	p := s.replica
	if p.recorder.last-after > maxWatchedChanges {
		return nil, nil
	}
	author, _ := history.AuthorOf(ctx)
	for n := after + 1; n <= p.recorder.last; n++ {
		id := p.changeID(n)
		found, err := s.writer.queryRow(ctx, []any{new(int)}, "SELECT 1 FROM changes WHERE id = ? AND author IS ? AND via = ?",
			id, textOrNull(author.Name).Any(), author.Via)
		if err != nil {
			return nil, err
		}
		if found {
			ids = append(ids, id)
		}
	}
	return ids, nil
}
