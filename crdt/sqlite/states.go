package sqlite

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// Peers compare the sums of their records to find what the heads do not show. Each batch updates the sums. Check computes
// them anew from the file, so a record that is damaged or has vanished there makes them differ, and a peer repairs it.

// bucketSums has, for each bucket, the sum of crdt.Record.State over its live records.
type bucketSums []crdt.Sum

func newBucketSums() bucketSums { return make(bucketSums, crdt.Buckets) }

func (sums bucketSums) add(rec crdt.Record) {
	if rec.Live() {
		sums[rec.Bucket()] = sums[rec.Bucket()].Plus(rec.State())
	}
}

func (sums bucketSums) apply(w change) {
	if w.old.Live() {
		sums[w.old.Bucket()] = sums[w.old.Bucket()].Minus(w.old.State())
	}
	if !w.remove {
		sums.add(w.now)
	}
}

// recount has the sums of the records that a scan has read so far.
type recount struct {
	scan recordScan
	sums bucketSums
}

// updateStates applies a change to the sums. After a failed transaction, they are loaded again.
func (b *batch) updateStates(w change) {
	if b.states == nil {
		return // the replica is not loaded, as in a backup
	}
	b.states.apply(w)
	if r, table := b.recount, b.nameIDs[w.now.Table]; r != nil && table != 0 {
		isRead := cmp.Or(cmp.Compare(table, r.scan.table), strings.Compare(w.now.PK, string(r.scan.pk))) <= 0
		if isRead {
			r.sums.apply(w)
		}
	}
}

// recountStates is scanAll, and computes the sums from the records.
func (s *Store) recountStates(ctx context.Context, yield func(crdt.Record, error)) error {
	r := &recount{recordScan{pk: []byte{}}, newBucketSums()}
	for isFirst := true; !r.scan.isDone; isFirst = false {
		err := s.readReplica(ctx, func(p *replica) error {
			if isFirst {
				p.recount = r
			}
			err := s.scanBatchLocked(ctx, &r.scan, func(rec crdt.Record, damaged error) {
				if damaged == nil {
					r.sums.add(rec)
				}
				yield(rec, damaged)
			})
			if r.scan.isDone && p.recount == r { // otherwise the replica was loaded meanwhile
				p.states, p.recount = r.sums, nil
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// States returns, for each bucket, the sum of crdt.Record.State over its rows, without tombstones that the horizon covers.
// It reads only the tombstones. Writes during the call can lead to a sum that was never true; the comparison of
// that bucket's rows then finds no difference.
func (s *Store) States(ctx context.Context, horizon crdt.VersionVector) (sums []crdt.Sum, err error) {
	for scan := (recordScan{pk: []byte{}, onlyTombstones: true}); !scan.isDone && err == nil; {
		err = s.readReplica(ctx, func(p *replica) error {
			if sums == nil {
				sums = slices.Clone(p.states)
			}
			retired := p.retiredIn(horizon)
			return s.scanBatchLocked(ctx, &scan, func(rec crdt.Record, damaged error) {
				if damaged == nil && !rec.Live() && !horizon.Covered(rec.Dead) && !retired.Covered(rec.Dead) {
					sums[rec.Bucket()] = sums[rec.Bucket()].Plus(rec.State())
				}
			})
		})
	}
	return sums, err
}
