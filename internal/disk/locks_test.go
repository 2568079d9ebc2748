package disk_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func create(path string) error { return os.WriteFile(path, []byte("content"), 0o600) }

func isOpen(f *disk.File) bool {
	_, err := f.Stat()
	return err == nil
}

func TestClaimedFilesAreRefusedByAnyName(t *testing.T) {
	t.Chdir(t.TempDir())
	mustSucceed(t, create("real.db"), create("other"), os.Symlink("real.db", "routing.db"))
	claim := disk.ClaimDatabase("routing.db")
	mustSucceed(t, create("real.db-wal"), create("real.db-shm"), os.Link("real.db-shm", "hard"), os.Symlink("real.db-shm", "soft"))
	expect := func(want error, names ...string) {
		t.Helper()
		for _, name := range names {
			if _, err := disk.ReadFile(name); !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", name, err, want)
			}
		}
	}
	expect(disk.ErrClaimed, "routing.db", "real.db", "real.db-wal", "real.db-shm", "hard", "soft")
	expect(nil, "other")

	claim.Pin()
	mustSucceed(t, os.Rename("real.db", "moved"))
	expect(disk.ErrClaimed, "moved", "real.db-wal", "hard", "soft")
	claim.Release()
	expect(nil, "moved", "real.db-wal", "hard", "soft")
}

func TestFileThatBecomesTheDatabaseStaysOpenUntilTheLastRelease(t *testing.T) {
	dir := t.TempDir()
	backup, db := filepath.Join(dir, "backup"), filepath.Join(dir, "routing.db")
	mustSucceed(t, create(backup))
	f, err := disk.Open(backup)
	mustSucceed(t, err, os.Rename(backup, db))
	first, second := disk.ClaimDatabase(db), disk.ClaimDatabase(db)
	mustSucceed(t, f.Close())
	first.Release()
	if !isOpen(f) {
		t.Error("the file was closed while it was claimed")
	}
	second.Release()
	if isOpen(f) {
		t.Error("the file is still open")
	}
}
