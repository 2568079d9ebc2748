package fileserver

import (
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	locateFlags   = unix.O_RDONLY | unix.O_NONBLOCK | unix.O_NOCTTY
	descriptorDir = "/dev/fd/"
)

// changedAt returns the ctime of a file, which no program can set.
func changedAt(info os.FileInfo) int64 { return statOf(info).Ctimespec.Nano() }

// pathOf returns the path of an open file.
func pathOf(fd int, _ bool) (string, error) {
	var path [unix.PathMax]byte
	if _, _, errno := syscall.Syscall(syscall.SYS_FCNTL, uintptr(fd), unix.F_GETPATH, uintptr(unsafe.Pointer(&path))); errno != 0 {
		return "", errno
	}
	return unix.ByteSliceToString(path[:]), nil
}
