package simulation

import (
	"context"
	"maps"
	"sync"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/gossip"
)

// maxAhead is how far a timestamp may be ahead of mesh time to be merged, as in crdt/sqlite.
const maxAhead = 500 // ms

// store is a gossip.Store with the records of a POP, in a crdttest.Replica. As in crdt/sqlite, records
// with timestamps too far ahead are quarantined, and the local clock is set back if it was ahead.
// To do that, the store creates the timestamps of local writes.
type store struct {
	mu         sync.Mutex
	self       crdt.Origin
	seq        uint64
	clock      crdt.Clock
	replica    *crdttest.Replica
	quarantine map[crdt.Key]crdt.Record
	now        func() int64 // mesh time in ms
}

var _ gossip.Store = (*store)(nil)

func newStore(name string) *store {
	self := crdt.Origin{Node: name, Epoch: 1}
	return &store{self: self, replica: crdttest.NewReplica(self), quarantine: map[crdt.Key]crdt.Record{}}
}

func (s *store) maxTime() crdt.Time { return crdt.At(s.now() + maxAhead) }

// write sets a column of a row and returns the delta to publish.
func (s *store) write(key crdt.Key, column string, v crdt.Value) crdt.Delta {
	now, maxTime := s.now(), s.maxTime() // uses the Replicator, so not with s.mu held
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clock.Last > maxTime {
		s.clock.Last = crdt.At(now)
	}
	s.seq++
	stamp := crdt.Stamp{Origin: s.self, Seq: s.seq}
	row, _ := s.replica.Get(key)
	if latest := row.Latest(); latest > maxTime {
		stamp.Time = latest + 1
	} else {
		stamp.Time = s.clock.Next(crdt.At(now), latest)
	}
	change := crdt.Record{Key: key, Cells: []crdt.Cell{{Column: column, Value: v, Stamp: stamp}}}
	ranges := []crdt.Range{{Origin: s.self, From: s.seq - 1, To: s.seq}}
	s.replica.Apply(crdt.Delta{Ranges: ranges, Records: []crdt.Record{change}})
	row, _ = s.replica.Get(key)
	return crdt.Delta{Ranges: ranges, Records: []crdt.Record{row}}
}

func (s *store) Heads(context.Context) (crdt.VersionVector, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replica.Heads(), nil
}

func (s *store) Horizon(context.Context) (crdt.VersionVector, error) {
	return crdt.VersionVector{}, nil
}

// Since also returns quarantined records: other POPs may be able to merge them.
func (s *store) Since(_ context.Context, have crdt.VersionVector, limit int) (crdt.Delta, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	part, more := s.replica.Since(have, limit)
	for _, rec := range s.quarantine {
		rec.Owners(func(s crdt.Stamp) bool {
			if !have.Covered(s) {
				part.Records = append(part.Records, rec)
				return false
			}
			return true
		})
	}
	return part, more, nil
}

func (s *store) Apply(_ context.Context, _ string, delta crdt.Delta) (crdt.Applied, error) {
	maxTime := s.maxTime() // uses the Replicator, so not with s.mu held
	s.mu.Lock()
	defer s.mu.Unlock()
	due := crdt.Delta{Ranges: delta.Ranges}
	held := 0
	for _, rec := range delta.Records {
		dueRecord, ahead := splitByTime(rec, maxTime)
		if dueRecord.Key != (crdt.Key{}) {
			due.Records = append(due.Records, dueRecord)
			s.clock.Observe(dueRecord.Latest())
		}
		if ahead.Key != (crdt.Key{}) {
			if have, ok := s.quarantine[ahead.Key]; ok {
				ahead = crdt.Merge(have, ahead)
			}
			s.quarantine[ahead.Key] = ahead
			held++
		}
	}
	a := s.replica.Apply(due)
	a.Held = held
	return a, nil
}

// releaseDue merges the quarantined records that are no longer too far ahead.
func (s *store) releaseDue() {
	maxTime := s.maxTime()
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, rec := range maps.Clone(s.quarantine) {
		due, ahead := splitByTime(rec, maxTime)
		if due.Key == (crdt.Key{}) {
			continue
		}
		delete(s.quarantine, key)
		if ahead.Key != (crdt.Key{}) {
			s.quarantine[key] = ahead
		}
		s.replica.Apply(crdt.Delta{Records: []crdt.Record{due}})
	}
}

// splitByTime splits a record into the part with timestamps up to maxTime and the part after it.
func splitByTime(rec crdt.Record, maxTime crdt.Time) (due, ahead crdt.Record) {
	recordFor := func(s crdt.Stamp) *crdt.Record {
		target := &due
		if s.Time > maxTime {
			target = &ahead
		}
		target.Key = rec.Key
		return target
	}
	for _, c := range rec.Cells {
		target := recordFor(c.Stamp)
		target.Cells = append(target.Cells, c)
	}
	if !rec.Dead.IsZero() {
		recordFor(rec.Dead).Dead = rec.Dead
	}
	return due, ahead
}

func (s *store) States(context.Context, crdt.VersionVector) ([]crdt.Sum, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replica.States(), nil
}

func (s *store) Bucket(_ context.Context, buckets []int) (rows []crdt.Record, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	want := map[int]bool{}
	for _, b := range buckets {
		want[b] = true
	}
	for _, rec := range s.replica.Records() {
		if want[rec.Bucket()] {
			rows = append(rows, rec)
		}
	}
	return rows, nil
}

// Purge does nothing. This store keeps all deletes.
func (s *store) Purge(context.Context, crdt.VersionVector, func(crdt.Key) bool) (int, error) {
	return 0, nil
}

func (s *store) get(key crdt.Key) (crdt.Record, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replica.Get(key)
}

// summary returns the heads, a checksum of all rows with their timestamps, the number of rows, and
// the number of quarantined records.
func (s *store) summary() (heads crdt.VersionVector, sum crdt.Sum, rows, held int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, rec := range s.replica.Records() {
		sum = sum.Plus(rec.State())
		rows++
	}
	return s.replica.Heads(), sum, rows, len(s.quarantine)
}

func (s *store) heads() crdt.VersionVector {
	h, _ := s.Heads(context.Background())
	return h
}

// WithRetired returns heads, because this store retires none.
func (*store) WithRetired(_ context.Context, heads, _ crdt.VersionVector) (crdt.VersionVector, error) {
	return heads, nil
}
