package sqlite

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// manyIDs returns enough ids for several pages.
func manyIDs(prefix string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("%s-%04d-%s", prefix, i, strings.Repeat("x", 40)))
	}
	return ids
}

// withRows opens a store with some rows in the file, and some in the log, which must never
// be mixed with another file.
func withRows(t *testing.T, settled bool) *Store {
	t.Helper()
	s := openStore(t, newPath(t))
	put(t, s, manyIDs("old", 300)...)
	settle(t, s)
	put(t, s, manyIDs("older", 100)...)
	wantPoll(t, s, true)
	if settled {
		settle(t, s)
	} else if logSize(s.path) == 0 {
		t.Fatal("nothing in the log")
	}
	return s
}

// backup creates a file that another store wrote, with a write-ahead log like ours.
func backup(t *testing.T, path string, ids ...string) string {
	t.Helper()
	other, err := Open(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	put(t, other, ids...)
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	return path
}

// wantUsable checks that the store works with the current file.
func wantUsable(t *testing.T, s *Store, rows ...string) {
	t.Helper()
	wantIDs(t, s, rows...)
	wantPoll(t, s, false)
	settle(t, s)
	wantPoll(t, s, false)
	put(t, s, "zz")
	wantPoll(t, s, true)
	wantIDs(t, s, append(rows, "zz")...)
	wantIntact(t, s.path)
	execElsewhere(t, s.path, "DELETE FROM backends WHERE id = 'zz'")
	wantPoll(t, s, true)
	wantIDs(t, s, rows...)
}

// TestMovedOver: exactly the rows of the new file are read, whatever the old log contains
// and whichever program wrote the new file.
func TestMovedOver(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for _, settled := range []bool{false, true} {
		for name, make := range map[string]func(t *testing.T, path string, ids ...string) string{"by hand": makeFile, "backup": backup} {
			t.Run(fmt.Sprintf("settled %v, %s", settled, name), func(t *testing.T) {
				s := withRows(t, settled)
				rows := manyIDs("new", 50)
				rename(t, make(t, s.path+".new", rows...), s.path)
				wantPoll(t, s, true)
				wantIDs(t, s, rows...)
				if cell(t, s.path, "PRAGMA integrity_check") != "ok" {
					t.Error("the new file is damaged")
				}
				wantUsable(t, s, rows...)
			})
		}
	}
}

// TestMovedOverRemovesTheOldLog: no program can use the old log for the new file.
func TestMovedOverRemovesTheOldLog(t *testing.T) {
	s := withRows(t, false)
	old, err := identify(s.path + "-wal")
	if err != nil {
		t.Fatal(err)
	}
	oldIndex, err := identify(s.path + "-shm")
	if err != nil {
		t.Fatal(err)
	}
	keep := s.path + ".kept" // a second name, so that the inode number is not reused
	if err := errors.Join(os.Link(s.path+"-wal", keep), os.Link(s.path+"-shm", keep+"-shm")); err != nil {
		t.Fatal(err)
	}
	rename(t, makeFile(t, s.path+".new", "new"), s.path)
	wantPoll(t, s, true)
	if now, err := identify(s.path + "-wal"); err == nil && now.sameFile(old) {
		t.Error("the old log is still there")
	}
	if now, err := identify(s.path + "-shm"); err == nil && now.sameFile(oldIndex) {
		t.Error("the old log's index is still there")
	}
	wantUsable(t, s, "new")
}

// TestMovedOverAfterKill: the log that a killed process left is not written into a new file that
// has none, such as one made by hand or by Backup.
func TestMovedOverAfterKill(t *testing.T) {
	killed := newPath(t)
	shell(t, `cp "$1" "$2"; cp "$1-wal" "$2-wal"`, withRows(t, false).path, killed)
	rename(t, makeFile(t, killed+".new", "new"), killed)
	wantUsable(t, openStore(t, killed), "new")
	if kept, err := filepath.Glob(killed + "-wal.*.damaged"); err != nil || len(kept) != 1 {
		t.Errorf("kept logs: %v, %v", kept, err)
	}
}

// TestMovedOverUnusableFile: the log of a file that could not be opened is not read into the next file.
// It is kept, because the old file may still exist under another name.
func TestMovedOverUnusableFile(t *testing.T) {
	for name, make := range map[string]func(t *testing.T, path string, ids ...string) string{"by hand": makeFile, "backup": backup} {
		t.Run(name, func(t *testing.T) {
			s := withRows(t, true)
			bad := backup(t, s.path+".bad", manyIDs("bad", 50)...)
			execElsewhere(t, bad, "ALTER TABLE backends RENAME TO others")
			rename(t, bad, s.path)
			pollError(t, s, ErrShape)
			startProcess(t, "obey", s.path).exec("UPDATE others SET weight = 2")
			pollError(t, s, ErrShape)
			if logSize(s.path) == 0 {
				t.Fatal("the unusable file has no log")
			}
			rename(t, make(t, s.path+".new", "new"), s.path)
			pollChange(t, s)
			wantUsable(t, s, "new")
			if kept, err := filepath.Glob(s.path + "-wal.*.damaged"); err != nil || len(kept) != 1 {
				t.Errorf("kept logs: %v, %v", kept, err)
			}
		})
	}
}

// TestMovedAwayKeepsItsRows: a file that was moved away has all its rows, including those
// that were only in the log.
func TestMovedAwayKeepsItsRows(t *testing.T) {
	s := withRows(t, false)
	before := len(ids(t, s))
	kept := s.path + ".kept"
	rename(t, s.path, kept)
	pollError(t, s, ErrVanished)
	rename(t, makeFile(t, s.path+".new", "new"), s.path)
	pollChange(t, s)
	if got := cell(t, kept, "SELECT count(*) FROM backends"); got != fmt.Sprint(before) {
		t.Errorf("%s rows in the file that was moved away, want %d", got, before)
	}
	wantIntact(t, kept)
	wantUsable(t, s, "new")
}

// TestMovedOverWithItsLog: a log that was moved together with the new file is used.
func TestMovedOverWithItsLog(t *testing.T) {
	s := withRows(t, false)
	next := s.path + ".new"
	backup(t, next, "in the file")
	other := startProcess(t, "obey", next)
	other.exec("INSERT INTO backends (id) VALUES ('in the log')")
	copyFile(t, next, next+".copy")
	copyFile(t, next+"-wal", next+".copy-wal")
	other.stop()
	rename(t, next+".copy-wal", s.path+"-wal")
	rename(t, next+".copy", s.path)
	wantPoll(t, s, true)
	wantUsable(t, s, "in the file", "in the log")
}

func TestMovedOverAgainAndAgain(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	s := withRows(t, false)
	for i := range 20 {
		id := fmt.Sprint("file ", i)
		rename(t, makeFile(t, s.path+".new", id), s.path)
		if i%2 == 0 {
			wantPoll(t, s, true)
			wantIDs(t, s, id)
			put(t, s, "row")
		}
	}
	pollChange(t, s)
	wantUsable(t, s, "file 19")
}

// TestCopiedOver overwrites the file in place, like cp and scp: first it is empty, then
// partly written, then complete. After Poll reports a change, Read never returns a mixture,
// and at the end it returns the new rows.
func TestCopiedOver(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		name    string
		settled bool
		make    func(t *testing.T, path string, ids ...string) string
	}{
		{"settled, by hand", true, makeFile},
		{"settled, backup", true, backup},
		{"not settled, by hand", false, makeFile},
	} {
		for _, looks := range []int{0, 1, 3} { // calls of Poll between the steps
			t.Run(fmt.Sprintf("%s, %d polls between", c.name, looks), func(t *testing.T) {
				s := withRows(t, c.settled)
				before := ids(t, s)
				rows := manyIDs("new", 350)
				image, err := os.ReadFile(c.make(t, s.path+".new", rows...))
				if err != nil {
					t.Fatal(err)
				}
				look := func() (hasChanged bool) {
					for range looks {
						<-time.After(stableFor / 2)
						changed, err := s.Poll(t.Context())
						if err != nil && !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrShape) {
							t.Errorf("poll: %v", err)
						}
						if !changed {
							continue // the caller keeps what it read before
						}
						hasChanged = true
						if img, err := s.Read(t.Context()); err == nil && len(img.Backends) != len(before) && len(img.Backends) != len(rows) {
							t.Errorf("read %d rows: neither the old nor the new", len(img.Backends))
						}
					}
					return hasChanged
				}
				half := len(image)/2/4096*4096 + 100 // not at the end of a page
				write(t, s.path+".1", image[:half])
				write(t, s.path+".2", image[half:])
				isReported := false // by a poll after the latest step
				for _, step := range []string{`: > "$1"`, `cat "$1.1" >> "$1"`, `cat "$1.2" >> "$1"`} {
					shell(t, step, s.path)
					isReported = look()
				}
				if !isReported {
					pollChange(t, s)
				}
				wantIDs(t, s, rows...)
				wantIntact(t, s.path)
				wantUsable(t, s, rows...)
			})
		}
	}
}

// TestCopiedSlowly: a file that is overwritten in steps is not opened in between, however
// often Poll is called, unless it has not changed for a while.
func TestCopiedSlowly(t *testing.T) {
	s := withRows(t, true)
	image, err := os.ReadFile(makeFile(t, s.path+".new", manyIDs("new", 350)...))
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(s.path, os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var known error     // from an earlier step, if the test was slow: each Poll repeats it
	var isReported bool // by a poll after the latest step
	for part := range slices.Chunk(image, len(image)/20) {
		isReported = false
		begun := time.Now()
		if _, err := f.Write(part); err != nil {
			t.Fatal(err)
		}
		for range 5 {
			changed, err := s.Poll(t.Context())
			if took := time.Since(begun); (changed || err != known) && took < stableFor {
				t.Errorf("opened %v after it was written: %v", took, err)
			}
			known, isReported = err, isReported || changed
		}
	}
	if !isReported {
		pollChange(t, s)
	}
	wantIDs(t, s, manyIDs("new", 350)...)
}

// TestCopiedOverThenWritten: without a Poll in between, the row is written to the new file.
func TestCopiedOverThenWritten(t *testing.T) {
	for _, settled := range []bool{false, true} {
		s := withRows(t, settled)
		shell(t, `cp "$1" "$2"`, makeFile(t, s.path+".new", "new"), s.path)
		put(t, s, "mine")
		wantPoll(t, s, true)
		wantUsable(t, s, "mine", "new")
	}
}

// TestMovedOverThenWritten: without a Poll in between, the row is written to the new file,
// and the next Poll still reports the change.
func TestMovedOverThenWritten(t *testing.T) {
	for _, settled := range []bool{false, true} {
		s := withRows(t, settled)
		rename(t, makeFile(t, s.path+".new", "new"), s.path)
		put(t, s, "mine")
		wantPoll(t, s, true)
		wantUsable(t, s, "mine", "new")
	}
}

// TestChangeFoundByWrite: the next Poll still reports the change.
func TestChangeFoundByWrite(t *testing.T) {
	s := withRows(t, true)
	rename(t, makeFile(t, s.path+".new", "new"), s.path)
	if err := s.Write(t.Context(), func(*Tx) error { return nil }); err != nil {
		t.Fatal(err)
	}
	wantPoll(t, s, true)
	wantPoll(t, s, false)
}

// TestMovedOverWhileWritten: a write that may be lost returns an error.
func TestMovedOverWhileWritten(t *testing.T) {
	s := withRows(t, true)
	next := makeFile(t, s.path+".new", "new")
	err := s.Write(t.Context(), func(tx *Tx) error {
		rename(t, next, s.path)
		return tx.Put(Backends, "mine", nil)
	})
	if !errors.Is(err, ErrVanished) {
		t.Errorf("write to a file that was moved away: %v", err)
	}
	pollChange(t, s)
	wantUsable(t, s, "new")
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	write(t, to, b)
}
