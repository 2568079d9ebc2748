package sqlite

import (
	"context"
	"errors"
)

// maxRecordedChanges is the largest number of captured changes that a Write turns into records itself. For more, the
// file would stay locked for too long.
const maxRecordedChanges = 256

// recordWriteLocked makes the records of a write in its own transaction, which saves a commit and a sync. It returns
// the batch, for which the caller must call endBatchLocked. It returns nil if it leaves the records to Fold.
func (s *Store) recordWriteLocked(ctx context.Context) (*batch, error) {
	p := s.replica
	if p == nil || !p.attached || !p.Life.Dirty || p.timeUnknown() || s.restampLocked() != nil {
		return nil, nil
	}
	b := s.newBatchLocked(ctx)
	var schema int64
	if _, err := b.c.queryRow(b.ctx, []any{&schema}, "PRAGMA schema_version"); err != nil || schema != p.schema {
		return nil, err // the triggers may be missing
	}
	if n, err := b.countPending(); err != nil || n == 0 || n > min(maxRecordedChanges, p.maxAtomic) {
		return nil, err
	}
	if err := b.begin(); errors.Is(err, errReplaced) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if err := b.takePending(); err != nil {
		return b, err
	}
	return b, b.end()
}
