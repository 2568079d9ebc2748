package sqlite

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// movedFile is a database that was moved over the open one, with a copy of its content. A program
// that opens it at that moment finds the log of the old file beside it, and SQLite writes that into the
// new file when the program ends.
type movedFile struct {
	path, copy string
	original   os.FileInfo // of the file that was copied
}

const movedSuffix = ".moved."

// removeMovedCopies removes the copies that a killed process left. It keeps those of the last minute,
// which another process may still need.
func removeMovedCopies(path string) {
	names, _ := os.ReadDir(filepath.Dir(path))
	for _, f := range names {
		fi, err := f.Info()
		if err == nil && strings.HasPrefix(f.Name(), filepath.Base(path)+movedSuffix) && time.Since(fi.ModTime()) > time.Minute {
			_ = os.Remove(filepath.Join(filepath.Dir(path), f.Name())) // the next start tries again
		}
	}
}

// copyMoved copies the file beside the log. It returns nil if the log is empty, because SQLite then has
// nothing to write into the file.
func copyMoved(log string) (*movedFile, error) {
	if id, err := identify(log); err != nil || id.size == 0 {
		return nil, nil
	}
	m := &movedFile{path: strings.TrimSuffix(log, "-wal")}
	from, err := disk.OpenEvenIfClaimed(m.path)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	if m.original, err = from.Stat(); err != nil {
		return nil, err
	}
	to, err := os.CreateTemp(filepath.Dir(m.path), filepath.Base(m.path)+movedSuffix+"*")
	if err != nil {
		return nil, err
	}
	m.copy = to.Name()
	_, err = io.Copy(to, from)
	if err = errors.Join(err, to.Sync(), to.Close()); err != nil {
		m.remove()
		return nil, err
	}
	return m, nil
}

// restore puts the copy into the place of the file if the file has changed since. Call it when the
// log is gone. Programs that have the file open write to the old one. If yet another file was moved
// there meanwhile, that one stays.
func (m *movedFile) restore() error {
	if m == nil {
		return nil
	}
	defer m.remove()
	same, err := sameContent(m.path, m.copy)
	if err != nil || same {
		return err
	}
	fi, err := os.Stat(m.path)
	if err != nil || !os.SameFile(fi, m.original) {
		return err
	}
	if st, ok := fi.Sys().(*syscall.Stat_t); ok {
		_ = os.Chown(m.copy, int(st.Uid), int(st.Gid)) // only root can give a file away
	}
	return errors.Join(os.Chmod(m.copy, fi.Mode().Perm()), os.Rename(m.copy, m.path))
}

// remove removes the copy if it is still there.
func (m *movedFile) remove() { _ = removeIfExists(m.copy) }

// sameContent reports whether two files are equal.
func sameContent(a, b string) (bool, error) {
	fa, err := disk.OpenEvenIfClaimed(a)
	if err != nil {
		return false, err
	}
	defer fa.Close()
	fb, err := disk.OpenEvenIfClaimed(b)
	if err != nil {
		return false, err
	}
	defer fb.Close()
	bufA, bufB := make([]byte, 1<<16), make([]byte, 1<<16)
	for {
		n, errA := io.ReadFull(fa, bufA)
		k, errB := io.ReadFull(fb, bufB)
		if !bytes.Equal(bufA[:n], bufB[:k]) {
			return false, nil
		}
		if errA != nil || errB != nil {
			ended := func(err error) bool {
				return err == nil || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
			}
			if !ended(errA) || !ended(errB) {
				return false, errors.Join(errA, errB)
			}
			return true, nil
		}
	}
}
