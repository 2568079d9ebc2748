package fileserver

import (
	"os"
	"path/filepath"
	"syscall"
	"unsafe"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"golang.org/x/sys/unix"
)

const (
	locateFlags   = unix.O_RDONLY | unix.O_NONBLOCK | unix.O_NOCTTY
	descriptorDir = "/dev/fd/"
)

// locateAt returns a descriptor for a name in a directory. macOS must open the file for that, so locateAt refuses
// the POP's database, whose locks the caller would drop.
func locateAt(dir int, name string) (fd int, err error) {
	var stat unix.Stat_t
	if unix.Fstatat(dir, name, &stat, 0) == nil && disk.IsClaimed(versionOfStatAt(&stat).FileID) {
		return -1, errPrivate
	}
	if fd, err = unix.Openat(dir, name, locateFlags|unix.O_CLOEXEC, 0); err != nil {
		return -1, err
	}
	if unix.Fstat(fd, &stat) == nil && disk.IsClaimed(versionOfStatAt(&stat).FileID) { // a link has appeared meanwhile
		disk.NewFile(os.NewFile(uintptr(fd), name), versionOfStatAt(&stat).FileID).Close()
		return -1, errPrivate
	}
	return fd, nil
}

// timesOf returns the mtime of a file, and its ctime, which no program can set.
func timesOf(s *syscall.Stat_t) (modified, changed int64) {
	return s.Mtimespec.Nano(), s.Ctimespec.Nano()
}

// pathOf returns the path of an open file.
func pathOf(fd int, _ bool) (string, error) {
	var path [unix.PathMax]byte
	if _, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), unix.F_GETPATH, uintptr(unsafe.Pointer(&path))); errno != 0 {
		return "", errno
	}
	return unix.ByteSliceToString(path[:]), nil
}

// locateSocket returns a handle without a file, because macOS cannot open a socket.
func locateSocket(path string) (*handle, error) {
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	info, err := os.Lstat(real)
	return &handle{path: real, info: info}, err
}

// socketName returns the socket's path. A user that can write to its directory can replace it after the check.
func (h *handle) socketName() string { return h.path }

// statWithoutLinks returns false, because macOS has no openat2.
func statWithoutLinks(string, *syscall.Stat_t) bool { return false }
