package fileserver

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"golang.org/x/sys/unix"
)

const (
	locateFlags   = unix.O_PATH // opens nothing, so a pipe or a device does not notice
	descriptorDir = "/proc/self/fd/"
)

// locateAt returns a descriptor for a name in a directory. Closing it drops no lock on the file.
func locateAt(dir int, name string) (fd int, err error) {
	return unix.Openat(dir, name, locateFlags|unix.O_CLOEXEC, 0)
}

// timesOf returns the mtime of a file, and its ctime, which no program can set.
func timesOf(s *syscall.Stat_t) (modified, changed int64) { return s.Mtim.Nano(), s.Ctim.Nano() }

// pathOf returns the path of an open file. For one that was replaced or removed meanwhile, that is its last path.
func pathOf(fd int, isDir bool) (string, error) {
	path, err := os.Readlink(descriptorDir + strconv.Itoa(fd))
	if err != nil {
		return "", fmt.Errorf("/proc must be mounted: %v", err)
	}
	if isDir { // a removed one is empty, and one that has such a name must not pass for another
		return path, nil
	}
	return strings.TrimSuffix(path, " (deleted)"), nil
}

func locateSocket(path string) (*handle, error) { return locate(nil, path) }

// socketName returns a name that leads to this socket, whatever happens to its path.
func (h *handle) socketName() string { return descriptorDir + strconv.Itoa(h.fd) }

// mayCallOpenat2 is false under any seccomp filter, as in Docker and in the packaged unit.
var mayCallOpenat2 = sync.OnceValue(func() bool { return sys.HasNoSeccomp("/proc/self/status") })

// statWithoutLinks fills stat for an absolute path, and reports whether that has worked. It fails if the path has a
// symbolic link, if the kernel lacks openat2 (before Linux 5.6), and under a seccomp filter.
func statWithoutLinks(path string, stat *syscall.Stat_t) bool {
	if !mayCallOpenat2() {
		return false
	}
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &unix.OpenHow{Flags: locateFlags | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS})
	if err != nil {
		return false
	}
	defer syscall.Close(fd)
	return syscall.Fstat(fd, stat) == nil
}
