package sqlite

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// pause is the state of a replica that cannot write at its start. Such a replica offers its records to peers,
// refuses all writes and assigns no sequence number, until Resume succeeds. It then begins a new epoch, because it
// could not check whether peers have later writes of the old one.
type pause struct {
	cause atomic.Pointer[error] // nil unless the replica is paused

	// Set with both locks of the Store.
	isAllowed  bool  // from OpenUsed until the replica has written
	connectErr error // why both connections can only read, or nil

	loadedOpenCount uint64 // Store.openCount when the replica has read the file; guarded by Store.writeMu
}

// OpenUsed is Open for a file that this POP has replicated before. It also succeeds if the disk is full or
// read-only. Replicate then pauses instead of failing, and so it does if another program holds the lock.
func OpenUsed(ctx context.Context, path string) (*Store, error) {
	return openNew(ctx, &Store{path: path, busyTimeout: busyTimeout, pause: pause{isAllowed: true}})
}

// Paused returns why the replica could not write since its start, or nil. See Resume.
func (s *Store) Paused() error {
	if cause := s.pause.cause.Load(); cause != nil {
		return *cause
	}
	return nil
}

// finishStart follows the first attempt to write, whose result is err. After a failure it pauses the
// replica if it may. Otherwise it drops it, and returns err.
func (s *Store) finishStart(ctx context.Context, err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	switch {
	case err == nil:
		s.pause.isAllowed = false
	case s.pause.isAllowed && preventsWriting(err) && s.loadPausedLocked(ctx) == nil:
		s.pause.cause.Store(&err)
	default:
		_ = s.replica.crashGuard.close()
		s.replica = nil
		return err
	}
	return nil
}

// loadPausedLocked is attachLocked without writing. It fails for a file that this POP has not written last.
func (s *Store) loadPausedLocked(ctx context.Context) error {
	if s.writer == nil {
		return errReplaced
	}
	p := s.replica
	p.attached, p.started, p.wasPaused = false, false, true
	s.publishDigestLocked(p)
	k, err := readControl(ctx, s.writer)
	if err != nil || k.node != p.Life.Node || !k.allCaptured {
		return cmp.Or(s.explain("read", err), errReplaced)
	}
	if err := p.load(ctx, s.writer); err != nil {
		return s.explain("read", err)
	}
	p.self, s.pause.loadedOpenCount = crdt.Origin{Node: k.node, Epoch: uint32(k.epoch)}, s.openCount
	names := slices.Collect(maps.Keys(p.unknownBytes))
	for _, t := range tables {
		names = append(names, t.Name)
	}
	slices.Sort(names)
	s.tableNames.Store(new(slices.Compact(names)))
	return nil
}

// readReplica is withReplica for a function that writes nothing. It also works in a pause.
func (s *Store) readReplica(ctx context.Context, fn func(p *replica) error) error {
	s.writeMu.Lock()
	if s.Paused() == nil || s.writer == nil {
		s.writeMu.Unlock()
		return s.withReplica(ctx, fn)
	}
	defer s.writeMu.Unlock()
	if s.pause.loadedOpenCount != s.openCount {
		if err := s.loadPausedLocked(ctx); err != nil {
			return err
		}
	}
	return fn(s.replica)
}

// Resume tries once to end a pause, and returns what Paused would. It does not wait for another program's lock.
func (s *Store) Resume(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Paused() == nil {
		return nil
	}
	err := s.reconnectLocked(ctx)
	if err == nil {
		err = s.endPauseLocked(ctx)
	}
	if err != nil {
		s.pause.cause.Store(&err)
	}
	return err
}

// reconnectLocked opens connections that can write. It expects s.mu.
func (s *Store) reconnectLocked(ctx context.Context) error {
	if s.closed {
		return s.closedError()
	}
	if !errors.Is(s.Paused(), ErrLocked) {
		// Test the disk first, because all rows are read again after the file was opened.
		if err := s.replica.Save(s.replica.Life); err != nil {
			return diskError(s.path, err)
		}
		s.mustReopen = true
	}
	if err := s.reopenIfNeededLocked(ctx); err != nil {
		return err
	}
	return s.pause.connectErr
}

// endPauseLocked attaches the replica if it can write. It expects s.mu.
func (s *Store) endPauseLocked(ctx context.Context) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	_ = s.writer.setBusyTimeout(ctx, 0) // readers wait for the store's locks
	defer s.writer.setBusyTimeout(context.WithoutCancel(ctx), s.busyTimeout)
	if err := s.writeLocked(ctx, func(*Tx) error { return nil }); err != nil {
		return err
	}
	p := s.replica
	if err := p.openCrashGuard(s.path); err != nil {
		return err
	}
	if err := s.attachLocked(ctx, p); err != nil {
		p.started, s.pause.loadedOpenCount = false, 0 // the attempt has changed the replica in memory
		return err
	}
	p.unreported.Crashed = p.crashed
	p.wasPaused, s.pause.isAllowed, s.mustReport = false, false, true
	s.pause.cause.Store(nil)
	return nil
}
