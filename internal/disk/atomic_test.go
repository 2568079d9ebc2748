package disk_test

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// checkFiles compares the files in dir, by name and content.
func checkFiles(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != len(want) {
		t.Fatalf("files %v, %v, want %v", entries, err, want)
	}
	for name, content := range want {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != content {
			t.Errorf("%s has %q, %v, want %q", name, got, err, content)
		}
	}
}

func TestWriteReplacesContentAndMode(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "key")
	for _, mode := range []fs.FileMode{0o666, 0o600, 0o644} {
		if err := disk.WriteFile(path, []byte(mode.String()), mode); err != nil {
			t.Fatal(err)
		}
		checkFiles(t, dir, map[string]string{"key": mode.String()})
		if info, err := os.Stat(path); err != nil || info.Mode() != mode {
			t.Errorf("mode %v, %v, want %v", info.Mode(), err, mode)
		}
	}
	if err := disk.ReplaceFile(path, func(*os.File) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("Replace: mode %v, %v, want 0600", info.Mode(), err)
	}
}

func TestSymbolicLinkIsReplaced(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "link")
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "target"), []byte("old"), 0o600), os.Symlink("target", path)); err != nil {
		t.Fatal(err)
	}
	if err := disk.WriteFile(path, []byte("new"), 0o600); err != nil {
		t.Fatal(err)
	}
	checkFiles(t, dir, map[string]string{"link": "new", "target": "old"})
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		t.Errorf("mode %v, %v, want a regular file", info.Mode(), err)
	}
}

func TestErrorKeepsOldFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	if err := disk.WriteFile(path, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	otherFile := &fs.PathError{Op: "open", Path: "other", Err: fs.ErrNotExist}
	for name, c := range map[string]struct {
		err  func(f *os.File) error
		want string
	}{
		"full disk":     {func(f *os.File) error { return &fs.PathError{Op: "write", Path: f.Name(), Err: syscall.ENOSPC} }, "write " + path + ": no space left on device"},
		"other file":    {func(*os.File) error { return otherFile }, otherFile.Error()},
		"other problem": {func(*os.File) error { return errors.New("no answer") }, "no answer"},
	} {
		err := disk.ReplaceFile(path, func(f *os.File) error {
			if _, err := f.WriteString("ne"); err != nil {
				t.Error(err)
			}
			return c.err(f)
		})
		if err == nil || err.Error() != c.want {
			t.Errorf("%s: error %v, want %s", name, err, c.want)
		}
		checkFiles(t, dir, map[string]string{"file": "old"})
	}
}

func TestErrorsNameTheFile(t *testing.T) {
	dir := t.TempDir()
	for path, want := range map[string]error{
		filepath.Join(dir, "none", "file"): fs.ErrNotExist,
		dir:                                fs.ErrExist, // a directory
	} {
		err := disk.WriteFile(path, nil, 0o600)
		if !errors.Is(err, want) || !strings.HasPrefix(err.Error(), "write "+path+": ") {
			t.Errorf("error %v, want %v that names %s", err, want, path)
		}
	}
	checkFiles(t, dir, nil)
}

// TestCrash kills a process, which is this test again, while it writes.
func TestCrash(t *testing.T) {
	const variable = "ATOMICFILE_TEST_CRASH"
	if path := os.Getenv(variable); path != "" {
		t.Fatal(disk.ReplaceFile(path, func(f *os.File) error {
			_, err := f.WriteString("ne")
			return errors.Join(err, syscall.Kill(os.Getpid(), syscall.SIGKILL))
		}))
	}
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	if err := disk.WriteFile(path, []byte("old"), 0o644); err != nil {
		t.Fatal(err)
	}
	child := exec.Command(os.Args[0], "-test.run=^TestCrash$")
	child.Env = append(os.Environ(), variable+"="+path)
	if out, err := child.CombinedOutput(); err == nil || err.Error() != "signal: killed" {
		t.Fatalf("%v: %s", err, out)
	}
	left, err := filepath.Glob(filepath.Join(dir, ".file.*"))
	if err != nil || len(left) != 1 {
		t.Fatalf("temporary files: %v, %v", left, err)
	}
	if info, err := os.Stat(left[0]); err != nil || info.Mode() != 0o600 {
		t.Errorf("mode %v, %v, want 0600", info.Mode(), err)
	}
	checkFiles(t, dir, map[string]string{"file": "old", filepath.Base(left[0]): "ne"})
	if err := disk.WriteFile(path, []byte("new"), 0o644); err != nil {
		t.Fatal(err)
	}
	checkFiles(t, dir, map[string]string{"file": "new", filepath.Base(left[0]): "ne"})
}
