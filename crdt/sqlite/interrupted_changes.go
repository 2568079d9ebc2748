package sqlite

import (
	"context"
	"database/sql"
	"slices"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// A change of more than maxAtomicChanges rows becomes records in several transactions. If the process is
// killed in between, the history has its first parts and crdt_inbox has the rest. The next process
// continues the change under its id, because an incomplete change cannot be undone.

// resumeWindow is the largest time between the last recorded row of an interrupted change and the next one.
const resumeWindow = 60_000 // ms

// loadInterrupted reads this POP's changes that lack their last part, if crdt_inbox has entries.
func (p *replica) loadInterrupted(ctx context.Context, c *conn) error {
	p.recorder.interrupted = nil
	return c.eachRow(ctx, func(rows *sql.Rows) error {
		var ms int64
		change := &recordedChange{}
		err := rows.Scan(&change.id, &change.parts, &ms, &change.author.Name, &change.author.Via, &change.author.Undoes, &change.last)
		change.at = crdt.At(ms)
		p.recorder.interrupted = append(p.recorder.interrupted, change)
		return err
	}, `SELECT substr(id, 1, instr(id || '/', '/') - 1) AS change, count(*), coalesce(max(at_ms), 0),
			coalesce(author, ''), coalesce(via, ''), coalesce(undoes, ''), (SELECT max(n) FROM crdt_inbox)
		FROM changes WHERE id >= ? AND id < ? AND EXISTS (SELECT 1 FROM crdt_inbox)
		GROUP BY change HAVING count(complete) = 0`, p.self.Node+":", p.self.Node+";")
}

// resume makes c, which has no id yet, continue an interrupted change of the same author and time, if
// there is one.
func (r *changeRecorder) resume(c *recordedChange) {
	i := slices.IndexFunc(r.interrupted, func(first *recordedChange) bool {
		return first.author == c.author && c.at.Milli()-first.at.Milli() < resumeWindow
	})
	if i >= 0 {
		c.id, c.parts = r.interrupted[i].id, r.interrupted[i].parts
		r.interrupted = slices.Delete(r.interrupted, i, i+1)
	}
}
