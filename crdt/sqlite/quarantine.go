package sqlite

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/retirement"
)

// Held is the part of a row that is in the quarantine: columns or a delete with timestamps
// too far ahead of mesh time. The row stays writable.
type Held struct {
	Key    crdt.Key
	Time   crdt.Time // latest of the timestamps
	Ahead  time.Duration
	From   string // peer that sent it last
	Reason string // a sentence that names the origin

	MovesBackend bool // it has the app of a backend, but not its address
}

func movesBackend(rec crdt.Record) bool {
	return rec.Table == Backends.Name && !rec.Cell("app").Stamp.IsZero() && rec.Cell("wg_ip").Stamp.IsZero()
}

// quarantinedRecord is a row of crdt_quarantine.
type quarantinedRecord struct {
	rec  crdt.Record
	peer string
}

// quarantine adds records to the quarantine, and merges them with those that are there
// already.
func (b *batch) quarantine(records []crdt.Record, peer string) error {
	for _, rec := range records {
		tbl, err := b.nameID(rec.Table)
		if err != nil {
			return err
		}
		have, err := b.quarantinedRecords("WHERE tbl = ? AND pk = ?", tbl, []byte(rec.PK))
		if err != nil {
			return err
		}
		if len(have) > 0 {
			merged := crdt.Merge(have[0].rec, rec)
			if merged.Equal(have[0].rec) || len(merged.Cells) > maxColumns {
				continue
			}
			if err := b.removeQuarantined(have[0].rec); err != nil {
				return err
			}
			rec = merged
		}
		stamps := distinctStamps(rec, nil)
		var owners []any
		for _, s := range stamps {
			id, err := b.originID(s.Origin)
			if err != nil {
				return err
			}
			owners = append(owners, id, int64(s.Seq), tbl, []byte(rec.PK), 1)
			b.quarantineUntil = min(b.quarantineUntil, s.Time)
		}
		for _, c := range rec.Cells {
			if _, err := b.nameID(c.Column); err != nil {
				return err
			}
		}
		if err := b.addOwners(owners); err != nil {
			return err
		}
		newest, _ := newestStamp(rec)
		if err := b.c.exec(b.ctx, "INSERT INTO crdt_quarantine (tbl, pk, rec, peer) VALUES (?, ?, ?, ?)", tbl, []byte(rec.PK), b.encode(rec, stamps), cmp.Or(peer, newest.Origin.Node)); err != nil {
			return err
		}
		b.quarantined++
	}
	return nil
}

// removeQuarantined removes a record from the quarantine.
func (b *batch) removeQuarantined(rec crdt.Record) error {
	tbl := b.nameIDs[rec.Table]
	var owners []any
	for _, s := range distinctStamps(rec, nil) {
		owners = append(owners, b.originIDs[s.Origin], int64(s.Seq), tbl, []byte(rec.PK), 1)
	}
	if err := b.removeOwners(owners); err != nil {
		return err
	}
	b.quarantined--
	return b.c.exec(b.ctx, "DELETE FROM crdt_quarantine WHERE tbl = ? AND pk = ?", tbl, []byte(rec.PK))
}

// isQuarantined reports whether the quarantine contains changes of the row.
func (b *batch) isQuarantined(key crdt.Key) (bool, error) {
	if b.quarantined == 0 {
		return false, nil
	}
	var n int64
	return b.c.queryRow(b.ctx, []any{&n}, "SELECT 1 FROM crdt_quarantine WHERE tbl = ? AND pk = ?", b.nameIDs[key.Table], []byte(key.PK))
}

func (b *batch) quarantinedRecords(condition string, args ...any) ([]quarantinedRecord, error) {
	return b.readQuarantine(b.ctx, b.c, condition, args...)
}

func (p *replica) readQuarantine(ctx context.Context, c *conn, condition string, args ...any) (all []quarantinedRecord, err error) {
	err = c.eachRow(ctx, func(rows *sql.Rows) error {
		var tbl int64
		var pk, blob sql.RawBytes
		var h quarantinedRecord
		if err := rows.Scan(&tbl, &pk, &blob, &h.peer); err != nil {
			return err
		}
		var err error
		if h.rec, err = p.decode(p.key(tbl, pk), blob, nil); err == nil {
			all = append(all, h)
		}
		return nil
	}, "SELECT tbl, pk, rec, peer FROM crdt_quarantine "+condition, args...)
	return all, err
}

func (p *replica) loadQuarantine(ctx context.Context, c *conn) error {
	held, err := p.readQuarantine(ctx, c, "")
	p.quarantined, p.quarantineUntil = len(held), math.MaxUint64
	for _, h := range held {
		for s := range h.rec.Owners {
			p.quarantineUntil = min(p.quarantineUntil, s.Time)
		}
	}
	return err
}

// quarantinedDeletes returns the rows that have a delete in the quarantine.
func (s *Store) quarantinedDeletes(ctx context.Context) (map[crdt.Key]bool, error) {
	deleted := map[crdt.Key]bool{}
	err := s.readReplica(ctx, func(p *replica) error {
		all, err := p.readQuarantine(ctx, s.writer, "")
		for _, h := range all {
			if !h.rec.Dead.IsZero() {
				deleted[h.rec.Key] = true
			}
		}
		return s.explain("read", err)
	})
	return deleted, err
}

// Release merges the changes in the quarantine that are no longer too far ahead. It is
// cheap if there are none: call it twice a second.
func (s *Store) Release(ctx context.Context) (a crdt.Applied, err error) {
	err = s.withReplica(ctx, func(p *replica) error {
		if p.quarantined == 0 || p.quarantineUntil > p.mergeLimit() {
			return nil
		}
		return s.releaseLocked(ctx, p.mergeLimit(), withKeys(nil), true, &a)
	})
	return a, err
}

// ReleaseNow merges rows from the quarantine regardless of their timestamps. Later writes
// to these rows get even later timestamps, so peers quarantine them.
func (s *Store) ReleaseNow(ctx context.Context, keys []crdt.Key) (a crdt.Applied, err error) {
	err = s.withReplica(ctx, func(p *replica) error {
		return s.releaseLocked(ctx, math.MaxUint64, withKeys(keys), true, &a)
	})
	return a, err
}

// ReleaseApproved is ReleaseNow for the present content of the quarantine, if approve returns true for the heads that cover its writes.
// approve may block. A row stays if it gets a further write meanwhile.
func (s *Store) ReleaseApproved(ctx context.Context, approve func(writes crdt.VersionVector) bool) (a crdt.Applied, err error) {
	writes := crdt.VersionVector{}
	err = s.readReplica(ctx, func(p *replica) error {
		all, err := p.readQuarantine(ctx, s.writer, "")
		for _, h := range all {
			writes.Raise(retirement.Owners(h.rec))
		}
		return s.explain("read", err)
	})
	if err != nil || len(writes) == 0 || !approve(writes) {
		return a, err
	}
	isApproved := func(rec crdt.Record) bool { return retirement.Covers(rec, writes) }
	err = s.withReplica(ctx, func(*replica) error { return s.releaseLocked(ctx, math.MaxUint64, isApproved, true, &a) })
	return a, err
}

// Drop deletes rows from the quarantine, and returns their number. A peer that still has
// them may send them again, at the latest by a repair.
func (s *Store) Drop(ctx context.Context, keys []crdt.Key) (dropped int, err error) {
	err = s.withReplica(ctx, func(p *replica) error {
		before := p.quarantined
		err := s.releaseLocked(ctx, math.MaxUint64, withKeys(keys), false, &crdt.Applied{})
		dropped = before - p.quarantined
		return err
	})
	return dropped, err
}

// withKeys selects the records with these keys, or all if keys is nil.
func withKeys(keys []crdt.Key) func(crdt.Record) bool {
	return func(rec crdt.Record) bool { return keys == nil || slices.Contains(keys, rec.Key) }
}

// releaseLocked removes changes with timestamps up to the limit from the quarantine, and
// merges them if merge is set. It handles only the selected rows.
func (s *Store) releaseLocked(ctx context.Context, limit crdt.Time, selects func(crdt.Record) bool, merge bool, a *crdt.Applied) error {
	if err := s.makeAllRecordsLocked(ctx); err != nil {
		return err
	}
	var done crdt.Applied
	err := s.commitLocked(ctx, true, func(b *batch) error {
		if err := b.makePendingRecords(); err != nil { // another program wrote in the meantime
			return err
		}
		all, err := b.quarantinedRecords("")
		if err != nil {
			return err
		}
		var out []crdt.Record
		for _, h := range all {
			if !selects(h.rec) {
				continue
			}
			now, ahead := splitByTime(h.rec, limit)
			if now.Key == (crdt.Key{}) {
				continue
			}
			if err := b.removeQuarantined(h.rec); err != nil {
				return err
			}
			if ahead.Key != (crdt.Key{}) {
				if err := b.quarantine([]crdt.Record{ahead}, h.peer); err != nil {
					return err
				}
			}
			out = append(out, now)
		}
		if !merge {
			return nil
		}
		return b.merge(out, mergeOptions{limit: limit, clockLimit: b.mergeLimit(), fromQuarantine: true}, &done)
	})
	if err != nil {
		return err
	}
	a.Changed, a.Conflicts, a.Refused = done.Changed, done.Conflicts, done.Refused
	return s.explain("read", s.replica.loadQuarantine(ctx, s.writer))
}

// Quarantine lists the rows in the quarantine, sorted by key.
func (s *Store) Quarantine(ctx context.Context) (list []Held, err error) {
	err = s.readReplica(ctx, func(p *replica) error {
		if p.quarantined == 0 {
			return nil
		}
		all, err := p.readQuarantine(ctx, s.writer, "")
		now := p.Now()
		for _, h := range all {
			top, _ := newestStamp(h.rec)
			held := Held{Key: h.rec.Key, Time: top.Time, From: h.peer, MovesBackend: movesBackend(h.rec)}
			held.Ahead = time.Duration(min(top.Time.Milli()-now, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
			held.Reason = fmt.Sprintf("the change's timestamp is %v ahead of mesh time (the POPs' common clock): check the clock of %s", held.Ahead, top.Origin)
			list = append(list, held)
		}
		slices.SortFunc(list, func(a, b Held) int { return a.Key.Compare(b.Key) })
		return s.explain("read", err)
	})
	return list, err
}
