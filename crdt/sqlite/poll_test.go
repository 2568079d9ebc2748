package sqlite

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

func TestPollNoticesOtherProcesses(t *testing.T) {
	path := newPath(t)
	s := openStore(t, path)
	for _, c := range []struct {
		statement string
		want      []string
	}{
		{"INSERT INTO backends (id) VALUES ('a'), ('b')", []string{"a", "b"}},
		{"UPDATE backends SET id = 'c' WHERE id = 'a'", []string{"b", "c"}},
		{"DELETE FROM backends WHERE id = 'b'", []string{"c"}},
		{"INSERT INTO backend_options (id, draining) VALUES ('c', 1)", []string{"c"}},
		{"ALTER TABLE backends ADD COLUMN country TEXT", []string{"c"}},
		{"INSERT INTO backends (id, country) VALUES ('d', 'BR'); PRAGMA wal_checkpoint(TRUNCATE)", []string{"c", "d"}},
		{"VACUUM", []string{"c", "d"}},
	} {
		wantPoll(t, s, false)
		execElsewhere(t, path, c.statement)
		pollChange(t, s)
		wantIDs(t, s, c.want...)
	}
}

func TestPollNoticesACommitAndNotATransaction(t *testing.T) {
	s := openStore(t, newPath(t))
	other := startProcess(t, "obey", s.path)
	other.exec("BEGIN; INSERT INTO backends (id) VALUES ('a')")
	wantPoll(t, s, false)
	wantIDs(t, s)
	other.exec("COMMIT")
	wantPoll(t, s, true)
	wantPoll(t, s, false)
	wantIDs(t, s, "a")
	other.exec("BEGIN; INSERT INTO backends (id) VALUES ('b'); ROLLBACK")
	wantPoll(t, s, false)
}

// TestPollReportsOnlyOtherPrograms: their write is not hidden by one of the store just before or after it.
func TestPollReportsOnlyOtherPrograms(t *testing.T) {
	s := openStore(t, newPath(t))
	other := startProcess(t, "obey", s.path)
	for i, writers := range []string{"own", "own other", "other own", "own other own", "own own"} {
		before := s.Commits().All
		for j, writer := range strings.Fields(writers) {
			if id := fmt.Sprint(i, "-", j); writer == "own" {
				put(t, s, id)
			} else {
				other.exec("INSERT INTO backends (id) VALUES ('" + id + "')")
			}
		}
		changed, err := s.Poll(t.Context())
		if own := s.Commits().All - before; err != nil || changed != strings.Contains(writers, "other") || own != uint64(strings.Count(writers, "own")) {
			t.Errorf("%s: Poll returns %t, %v, after %d own commits", writers, changed, err, own)
		}
	}
}

// TestPollSaysNothingWhenNothingChanged: Poll does not report other work of this process,
// or readers.
func TestPollSaysNothingWhenNothingChanged(t *testing.T) {
	s := openStore(t, newPath(t))
	put(t, s, "a")
	wantPoll(t, s, true)
	now := time.Unix(1_000_000, 0)
	for i := range 50 {
		wantPoll(t, s, false)
		wantIDs(t, s, "a")
		wantPoll(t, s, false)
		if err := s.Settle(t.Context(), i == 0, now); err != nil {
			t.Fatal(err)
		}
		now = now.Add(400 * time.Millisecond)
	}
	if logSize(s.path) != 0 {
		t.Error("the log was not emptied")
	}
	execElsewhere(t, s.path, "SELECT * FROM backends")
	wantPoll(t, s, false)
	put(t, s, "b")
	wantPoll(t, s, true)
	settle(t, s)
	wantPoll(t, s, false)
	wantIDs(t, s, "a", "b")
}

func TestSettleWaitsASecondAfterTheLastChange(t *testing.T) {
	s := openStore(t, newPath(t))
	settle(t, s)
	put(t, s, "a")
	wantPoll(t, s, true)
	at := func(ms int) time.Time { return time.Unix(2_000_000, 0).Add(time.Duration(ms) * time.Millisecond) }
	for _, step := range []struct {
		ms      int
		changed bool
		emptied bool
	}{{0, true, false}, {900, false, false}, {999, true, false}, {1500, false, false}, {1998, false, false}, {1999, false, true}} {
		if err := s.Settle(t.Context(), step.changed, at(step.ms)); err != nil {
			t.Fatal(err)
		}
		if emptied := logSize(s.path) == 0; emptied != step.emptied {
			t.Fatalf("after %d ms: emptied %v, want %v", step.ms, emptied, step.emptied)
		}
	}
}

// TestSettleUnderChangesThatNeverCease: the log does not grow forever.
func TestSettleUnderChangesThatNeverCease(t *testing.T) {
	t.Parallel()
	s := openStore(t, newPath(t))
	settle(t, s)
	now, most := time.Unix(3_000_000, 0), int64(0)
	for i := range 400 { // a change every 100 ms for 40 s
		err := s.Write(t.Context(), func(tx *Tx) error {
			return tx.Put(Backends, "a", map[string]any{"weight": i})
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Settle(t.Context(), true, now); err != nil {
			t.Fatal(err)
		}
		most = max(most, logSize(s.path))
		now = now.Add(100 * time.Millisecond)
	}
	// 100 changes between checkpoints, of one page each.
	if limit := int64(110 * (4096 + 24)); most > limit {
		t.Errorf("the log grew to %d bytes, want at most %d", most, limit)
	}
	wantIntact(t, s.path)
}

// TestSettleHidesNoChange: Poll reports every row that another program commits, even during
// Settle.
func TestSettleHidesNoChange(t *testing.T) {
	s := openStore(t, newPath(t))
	const rows = 200
	next, failed := make(chan int), make(chan error, 1)
	go func() {
		db := openOther(s.path)
		defer db.Close()
		for i := range next {
			if _, err := db.Exec("INSERT INTO backends (id) VALUES (?)", i); err != nil {
				failed <- err
				return
			}
		}
		failed <- nil
	}()
	deadline := time.Now().Add(5 * time.Minute)
	now := time.Unix(4_000_000, 0)
	known := 0
	for i := range rows {
		next <- i
		for known <= i {
			if time.Now().After(deadline) {
				t.Fatalf("row %d was not reported", i)
			}
			changed, err := s.Poll(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if changed {
				known = len(ids(t, s))
			}
			now = now.Add(time.Hour) // a checkpoint is always due
			if err := s.Settle(t.Context(), false, now); err != nil {
				t.Fatal(err)
			}
		}
	}
	close(next)
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
}

// TestSettleBesideAReader: Settle gives way. A plain sqlite3 that writes meanwhile must not
// find the file locked, and our own calls must not wait.
func TestSettleBesideAReader(t *testing.T) {
	s, err := open(t.Context(), newPath(t), 2*time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	put(t, s, "a")
	reader := startProcess(t, "obey", s.path)
	reader.exec("BEGIN; SELECT * FROM backends")
	put(t, s, "b") // which the reader must not see
	wantPoll(t, s, true)
	now := time.Unix(5_000_000, 0)
	within(t, time.Minute, func() {
		if err := s.Settle(t.Context(), false, now); err != nil {
			t.Errorf("settle: %v", err)
		}
	})
	if logSize(s.path) == 0 {
		t.Fatal("the log was emptied under a reader")
	}
	// The checkpoint wrote as much as possible. That is not a change.
	wantPoll(t, s, false)
	put(t, s, "c")
	wantPoll(t, s, true)
	// The checkpoint can write everything, but the reader still uses the end of the log.
	reader.exec("COMMIT; BEGIN; SELECT * FROM backends")
	within(t, time.Minute, func() {
		if err := s.Settle(t.Context(), false, now.Add(time.Minute)); err != nil {
			t.Errorf("settle: %v", err)
		}
	})
	wantPoll(t, s, false)
	reader.exec("COMMIT")
	if err := s.Settle(t.Context(), false, now.Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	if logSize(s.path) != 0 {
		t.Error("the log was not written back when the reader was gone")
	}
	wantPoll(t, s, false)
	wantIDs(t, s, "a", "b", "c")
}

func TestPollAfterCheckpointByAnotherProcess(t *testing.T) {
	s := openStore(t, newPath(t))
	put(t, s, "a")
	wantPoll(t, s, true)
	for _, mode := range []string{"PASSIVE", "FULL", "RESTART", "TRUNCATE"} {
		put(t, s, mode)
		execElsewhere(t, s.path, "PRAGMA wal_checkpoint("+mode+")")
		pollChange(t, s)
	}
	execElsewhere(t, s.path, "INSERT INTO backends (id) VALUES ('z')")
	pollChange(t, s)
	wantIDs(t, s, "FULL", "PASSIVE", "RESTART", "TRUNCATE", "a", "z")
	wantIntact(t, s.path)
}

func TestTouchedFile(t *testing.T) {
	s := openStore(t, newPath(t))
	put(t, s, "a") // in the log
	wantPoll(t, s, true)
	for i := range 3 {
		at := time.Now().Add(time.Duration(i+1) * time.Hour)
		if err := os.Chtimes(s.path, at, at); err != nil {
			t.Fatal(err)
		}
		pollChange(t, s)
		wantIDs(t, s, "a")
	}
}

// TestLockedByAnotherProcess: with a write-ahead log, reads continue during any write.
func TestLockedByAnotherProcess(t *testing.T) {
	needs.Slow(t)
	for _, lock := range []string{"BEGIN IMMEDIATE", "BEGIN EXCLUSIVE"} {
		t.Run(lock, func(t *testing.T) {
			s := openStore(t, newPath(t))
			put(t, s, "a")
			wantPoll(t, s, true)
			other := startProcess(t, "obey", s.path)
			other.exec(lock)
			wantPoll(t, s, false)
			wantIDs(t, s, "a")
			within(t, time.Minute, func() {
				called := false
				err := s.Write(t.Context(), func(*Tx) error { called = true; return nil })
				if !errors.Is(err, ErrLocked) || !strings.Contains(err.Error(), "fuser") || called {
					t.Errorf("write: %v; function called: %v", err, called)
				}
			})
			if err := s.Settle(t.Context(), false, time.Unix(6_000_000, 0)); err != nil {
				t.Errorf("settle: %v", err)
			}
			other.exec("ROLLBACK")
			put(t, s, "b")
			wantPoll(t, s, true)
			wantIDs(t, s, "a", "b")
		})
	}
}

// TestLockedAgainstReaders: another process holds an exclusive lock.
func TestLockedAgainstReaders(t *testing.T) {
	path := makeFile(t, newPath(t), "a")
	other := startProcess(t, "obey", path)
	other.exec("BEGIN EXCLUSIVE")
	within(t, time.Minute, func() {
		if s, err := open(t.Context(), path, 100*time.Millisecond); !errors.Is(err, ErrLocked) {
			t.Errorf("open: %v, %v", s, err)
		}
	})
	other.exec("INSERT INTO backends (id) VALUES ('b'); COMMIT")
	s := openStore(t, path)
	wantIDs(t, s, "a", "b")
}

// TestOpenWaitsForAWriter: Open succeeds if the writer finishes soon.
func TestOpenWaitsForAWriter(t *testing.T) {
	needs.Slow(t)
	for _, lock := range []string{"BEGIN IMMEDIATE", "BEGIN EXCLUSIVE"} {
		path := makeFile(t, newPath(t), "a")
		other := startProcess(t, "obey", path)
		other.exec(lock)
		opened := make(chan error, 1)
		go func() {
			s, err := open(t.Context(), path, time.Minute)
			if err == nil {
				err = s.Close()
			}
			opened <- err
		}()
		select {
		case err := <-opened:
			t.Fatalf("%s: open did not wait: %v", lock, err)
		case <-time.After(50 * time.Millisecond):
		}
		other.exec("COMMIT")
		if err := <-opened; err != nil {
			t.Errorf("%s: %v", lock, err)
		}
	}
}

// TestReplacedByALockedFile: the old rows stay readable if possible, the error names the
// reason, and the next Poll tries again.
func TestReplacedByALockedFile(t *testing.T) {
	needs.Slow(t)
	s := openStore(t, makeFile(t, newPath(t), "old"))
	next := makeFile(t, s.path+".new", "new")
	other := startProcess(t, "obey", next)
	other.exec("BEGIN EXCLUSIVE")
	rename(t, next, s.path)
	within(t, time.Minute, func() {
		pollError(t, s, ErrLocked)
		if _, err := s.Read(t.Context()); !errors.Is(err, ErrLocked) {
			t.Errorf("read: %v", err)
		}
		if err := s.Write(t.Context(), func(*Tx) error { return nil }); !errors.Is(err, ErrLocked) {
			t.Errorf("write: %v", err)
		}
	})
	other.exec("COMMIT")
	pollChange(t, s)
	wantIDs(t, s, "new")
}

// TestBurstOfWritesKeepsTheLogSmall: Settle is not called, as if it found no pause between the writes.
func TestBurstOfWritesKeepsTheLogSmall(t *testing.T) {
	t.Parallel()
	writer, receiver := newPop(t, newPath(t), "a"), newPop(t, newPath(t), "b")
	for i := range 200 {
		put(t, writer.Store, fmt.Sprint("web-", i))
		writer.takeLocalChanges()
		receiver.pull(writer, 10)
		for _, p := range []*pop{writer, receiver} {
			if size := logSize(p.path); size > maxLogBytes+1<<20 {
				t.Fatalf("after %d writes, the log %s has %d bytes", i+1, p.path, size)
			}
		}
	}
	wantEqual(t, writer, receiver)
	wantIntact(t, receiver.path)
}
