package sqlite

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// TestMovedFile: what a program writes into a file that was moved over the database, while the old
// log lies beside it, is undone.
func TestMovedFile(t *testing.T) {
	path := t.TempDir() + "/routing.db"
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(name, []byte(text), 0o640); err != nil {
			t.Fatal(err)
		}
	}
	write(path, "new")
	write(path+"-wal", "")
	if m, err := copyMoved(path + "-wal"); m != nil || err != nil {
		t.Errorf("an empty log: %v, %v", m, err)
	}
	write(path+"-wal", "old pages")
	for _, later := range []string{"new", "old", "new and old", ""} {
		write(path, "new")
		m, err := copyMoved(path + "-wal")
		if err != nil {
			t.Fatal(err)
		}
		write(path, later)
		if err := m.restore(); err != nil {
			t.Fatal(err)
		}
		got, err := os.ReadFile(path)
		if fi, _ := os.Stat(path); err != nil || string(got) != "new" || fi.Mode().Perm() != 0o640 {
			t.Errorf("after %q was written: %q with %v, %v", later, got, fi.Mode(), err)
		}
	}
	if files, err := os.ReadDir(path[:len(path)-len("/routing.db")]); err != nil || len(files) != 2 {
		t.Errorf("%v are left, %v", files, err)
	}
}

// TestMovedCopyIsRemoved: a copy that a killed process left goes with the next start.
func TestMovedCopyIsRemoved(t *testing.T) {
	p := newPop(t, newPath(t), "sa")
	for name, age := range map[string]time.Duration{"old": time.Hour, "new": 0} {
		file := p.path + movedSuffix + name
		if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Chtimes(file, time.Time{}, time.Now().Add(-age))); err != nil {
			t.Fatal(err)
		}
	}
	p.restart(t, true, func() {})
	if left, err := filepath.Glob(p.path + movedSuffix + "*"); err != nil || len(left) != 1 || !strings.HasSuffix(left[0], "new") {
		t.Errorf("%v are left, %v; want the new one, which another process may need", left, err)
	}
}

// TestMovedOverTwice: the copy of the first file does not replace a second one that was moved there since.
func TestMovedOverTwice(t *testing.T) {
	path := newPath(t)
	write(t, path, []byte("first"))
	write(t, path+"-wal", []byte("log"))
	moved := must(copyMoved(path + "-wal"))
	write(t, path+".next", []byte("second"))
	rename(t, path+".next", path)
	if err := moved.restore(); err != nil {
		t.Fatal(err)
	}
	if got := string(must(os.ReadFile(path))); got != "second" {
		t.Errorf("the file holds %q, want the second one", got)
	}
}

// TestMovedOverThenBackedUp: without a Poll in between, the backup has the rows of the new file, and
// the next Poll still reports the change.
func TestMovedOverThenBackedUp(t *testing.T) {
	s := withRows(t, false)
	rename(t, makeFile(t, s.path+".new", "new"), s.path)
	if err := s.Backup(t.Context(), s.path+".backup"); err != nil {
		t.Fatal(err)
	}
	wantIDs(t, openStore(t, s.path+".backup"), "new")
	wantPoll(t, s, true)
	wantUsable(t, s, "new")
}

// TestMovedOverThenHistoryRead: without a Poll in between, the history is read from the new file.
func TestMovedOverThenHistoryRead(t *testing.T) {
	s := withRows(t, false)
	rename(t, makeFile(t, s.path+".new", "new"), s.path)
	if found, err := s.Changes(t.Context(), ChangeQuery{}); err != nil || len(found) != 0 {
		t.Errorf("got %v, %v; want no changes", found, err)
	}
	wantPoll(t, s, true)
	wantUsable(t, s, "new")
}

// TestMovedOverThenVerified: a verification finds another file under the name, beside the old log.
// It fails, and the new file keeps its rows.
func TestMovedOverThenVerified(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for name, call := range map[string]func(s *Store) error{
		"Verify":    func(s *Store) error { _, err := s.Verify(t.Context()); return err },
		"BeginScan": func(s *Store) error { _, err := s.BeginScan(t.Context()); return err },
	} {
		t.Run(name, func(t *testing.T) {
			s := withRows(t, false)
			rename(t, makeFile(t, s.path+".new", "new"), s.path)
			if err := call(s); err == nil || !strings.Contains(err.Error(), "replaced") {
				t.Errorf("got %v, want an error that says that the file was replaced", err)
			}
			wantPoll(t, s, true)
			wantUsable(t, s, "new")
		})
	}
}

// TestMovedOverWhileConnecting: a reader that opens the new file by accident changes neither that
// file nor the index of the old log, which the store has mapped into its memory.
func TestMovedOverWhileConnecting(t *testing.T) {
	s := withRows(t, false)
	rename(t, makeFile(t, s.path+".new", "new"), s.path)
	index := s.path + "-shm"
	longAgo := time.Unix(1e9, 0)
	if err := os.Chtimes(index, longAgo, longAgo); err != nil {
		t.Fatal(err)
	}
	if c, err := connectReader(t.Context(), s.path, s.busyTimeout); err == nil {
		c.Close()
	}
	if id, err := identify(index); err != nil || !id.modified.Equal(longAgo) {
		t.Errorf("the index of the log was changed at %v, %v", id.modified, err)
	}
	wantPoll(t, s, true)
	wantUsable(t, s, "new")
}

// TestMovedOverWhileReopened: the file is replaced after Poll has decided to open the old one again.
// The old log is not read into the new file. It is kept, because it was not written back.
func TestMovedOverWhileReopened(t *testing.T) {
	s := withRows(t, false)
	seen := must(identify(s.path))
	rename(t, backup(t, s.path+".new", "new"), s.path)
	s.mu.Lock()
	err := s.reopenLocked(t.Context(), seen)
	s.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	wantUsable(t, s, "new")
	if kept, err := filepath.Glob(s.path + "-wal.*.damaged"); err != nil || len(kept) != 1 {
		t.Errorf("kept logs: %v, %v", kept, err)
	}
}
