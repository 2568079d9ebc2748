package disk_test

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"golang.org/x/sys/unix"
)

// asNobody gives dir to the user nobody, and lets the test open files with that user's rights.
func asNobody(t *testing.T, dir string) {
	const nobody = 65534
	if err := errors.Join(os.Chown(dir, nobody, nobody), os.Chmod(filepath.Dir(dir), 0o755)); err != nil {
		t.Fatal(err)
	}
	runtime.LockOSThread() // the user for files belongs to a thread
	t.Cleanup(runtime.UnlockOSThread)
	if _, err := unix.SetfsuidRetUid(nobody); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Setfsuid(0) })
}

func TestReadOnlyDirectory(t *testing.T) {
	dir := t.TempDir()
	if os.Geteuid() == 0 { // root can write to every directory
		asNobody(t, dir)
	}
	path := filepath.Join(dir, "file")
	if err := errors.Join(os.WriteFile(path, []byte("old"), 0o600), os.Chmod(dir, 0o500)); err != nil {
		t.Fatal(err)
	}
	if err := disk.WriteFile(path, []byte("new"), 0o600); err == nil || err.Error() != "write "+path+": permission denied" {
		t.Error(err)
	}
	checkFiles(t, dir, map[string]string{"file": "old"})

	// A directory that can be written but not read cannot be synced.
	if err := os.Chmod(dir, 0o300); err != nil {
		t.Fatal(err)
	}
	err := disk.WriteFile(path, []byte("new"), 0o600)
	if err := errors.Join(err, os.Chmod(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	checkFiles(t, dir, map[string]string{"file": "new"})
}
