package lab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

const (
	dirPrefix = "edgeproxy-lab-"
	lockName  = "lab.lock"
)

// tempDir is the directory of a lab. It has a file that is locked as long as the process runs. The
// kernel releases the lock in any case.
type tempDir struct {
	path string
	lock *os.File
}

// newTempDir creates the directory. Before that it removes the directories of labs that were
// killed.
func newTempDir() (*tempDir, error) {
	removeAbandoned(os.TempDir())
	path, err := os.MkdirTemp("", dirPrefix)
	if err != nil {
		return nil, fmt.Errorf("cannot create the lab's directory: %w", err)
	}
	d := &tempDir{path: path}
	if err := d.acquireLock(); err != nil {
		return nil, errors.Join(fmt.Errorf("cannot lock the lab's directory %s: %w", path, err), d.remove())
	}
	return d, nil
}

// acquireLock makes the locked file. It gets its name last: another lab that found it unlocked would
// remove the directory.
func (d *tempDir) acquireLock() (err error) {
	if d.lock, err = os.CreateTemp(d.path, lockName); err != nil {
		return err
	}
	if err := syscall.Flock(int(d.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return err
	}
	return os.Rename(d.lock.Name(), filepath.Join(d.path, lockName))
}

func (d *tempDir) remove() error {
	err := os.RemoveAll(d.path)
	if d.lock != nil {
		err = errors.Join(err, d.lock.Close())
	}
	return err
}

// removeAbandoned removes the directories of labs that do not run any more. It ignores errors.
func removeAbandoned(tmp string) {
	dirs, _ := filepath.Glob(filepath.Join(tmp, dirPrefix+"*"))
	for _, dir := range dirs {
		if isAbandoned(dir) {
			_ = os.RemoveAll(dir)
		}
	}
}

// isAbandoned reports whether dir belongs to a lab of this user that does not run any more.
func isAbandoned(dir string) bool {
	fi, err := os.Lstat(dir)
	if err != nil || !fi.IsDir() {
		return false
	}
	if st, ok := fi.Sys().(*syscall.Stat_t); !ok || int(st.Uid) != os.Getuid() {
		return false
	}
	f, err := os.OpenFile(filepath.Join(dir, lockName), os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return time.Since(fi.ModTime()) > time.Minute // a lab that has just started has no lock file yet
	}
	if err != nil {
		return false
	}
	defer f.Close()
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) == nil
}
