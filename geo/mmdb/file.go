package mmdb

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// maxFile limits the size of a file in bytes, so that a wrong path (a disk image, a video) does not take all memory.
// The largest databases that are sold have some hundred megabytes.
const maxFile = 2 << 30

// readFile reads a whole database. It also returns the FileInfo of the state that it has read.
//
// It does not use mmap, although that would save a few megabytes: if a mapped file is truncated or overwritten in place
// (cp, scp, a full disk), reading the lost pages causes a SIGBUS, which ends the process.
func readFile(path string) ([]byte, os.FileInfo, error) {
	data, info, err := readRegular(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("%w: correct the path, or leave it empty to use the embedded country database", err)
	case errors.Is(err, fs.ErrPermission):
		err = fmt.Errorf("%w: give the user that runs edgeproxy read permission for the file", err)
	}
	return data, info, err
}

func readRegular(path string) ([]byte, os.FileInfo, error) {
	info, err := os.Stat(path) // before opening, which would block forever on a named pipe
	switch {
	case err != nil:
		return nil, nil, withoutPath(err)
	case info.IsDir():
		return nil, nil, errors.New("the path is a directory: give the path of the .mmdb file in it")
	case !info.Mode().IsRegular():
		return nil, nil, errors.New("the path is not a regular file: give the path of an .mmdb file")
	}
	f, err := disk.Open(path)
	if err != nil {
		return nil, nil, withoutPath(err)
	}
	defer f.Close()
	before, err := f.Stat()
	if err != nil {
		return nil, nil, withoutPath(err)
	}
	if before.Size() > maxFile {
		return nil, nil, fmt.Errorf("the file has %d bytes, too many for a GeoIP database (at most 2 GiB): give the path of an .mmdb file", before.Size())
	}
	data := make([]byte, before.Size())
	_, err = io.ReadFull(f, data)
	shrunk := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
	if err != nil && !shrunk {
		return nil, nil, withoutPath(err)
	}
	after, err := f.Stat()
	if err != nil {
		return nil, nil, withoutPath(err)
	}
	if shrunk || !sameFileState(before, after) {
		return nil, nil, errors.New("the file changed while it was read: try again when no program is writing to it")
	}
	return data, after, nil
}

// withoutPath returns err without the operation and the path, because the caller adds the path.
func withoutPath(err error) error {
	if path, ok := errors.AsType[*fs.PathError](err); ok {
		return path.Err
	}
	return err
}

// sameFileState reports whether a and b are the same state of the same file: device, inode, size and modification time. nil
// means that there is no file.
func sameFileState(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == nil && b == nil
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

// watch is the state of Run between two polls. It is not safe for concurrent use.
type watch struct {
	r               *Resolver
	onReload        func(Info, error)
	lastPollState   os.FileInfo // at the last poll; nil: there was no file
	failing         bool        // the last reload failed
	lastReloadState os.FileInfo // the state of the file at the last reload
}

// poll checks the file once. It reloads the file if that has changed since the last reload, but not since the last
// poll.
func (w *watch) poll() {
	now, err := os.Stat(w.r.cfg.Path)
	if err != nil {
		now = nil
	}
	settled := sameFileState(now, w.lastPollState)
	w.lastPollState = now
	if !settled || now != nil && sameFileState(now, w.r.lastTried()) {
		return
	}
	// A file that could not be read is tried again at every poll, because the cause (no descriptors left, permissions,
	// no file) can end without a change of the file. The error is reported once. A file that was read and rejected is
	// not tried again.
	err = w.r.Reload()
	silent := err != nil && w.failing && sameFileState(now, w.lastReloadState)
	w.failing, w.lastReloadState = err != nil, now
	if !silent {
		w.onReload(w.r.Info(), err)
	}
}

func (r *Resolver) lastTried() os.FileInfo {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.tried
}
