package sqlite

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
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
