package fileserver

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	locateFlags   = unix.O_RDONLY | unix.O_NONBLOCK | unix.O_NOCTTY
	descriptorDir = "/dev/fd/"
)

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
