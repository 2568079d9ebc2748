package disk

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Events of inotify(7).
const (
	replaced = unix.IN_DELETE_SELF | unix.IN_MOVE_SELF
	changed  = replaced | unix.IN_ATTRIB | unix.IN_MODIFY | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE
)

// localFileSystems are those on which no other machine can write.
var localFileSystems = []int64{
	unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC, unix.F2FS_SUPER_MAGIC, zfsMagic,
	unix.TMPFS_MAGIC, unix.OVERLAYFS_SUPER_MAGIC,
}

const zfsMagic = 0x2fc12fc1

// IsLocal reports whether a file is on a file system of this machine alone, so that the kernel sees all writes.
func IsLocal(path string) bool { return checkLocal(path) == nil }

func checkLocal(path string) error {
	var fs unix.Statfs_t
	if err := unix.Statfs(path, &fs); err != nil {
		return &os.PathError{Op: "statfs", Path: path, Err: err}
	}
	if !slices.Contains(localFileSystems, int64(fs.Type)) {
		return fmt.Errorf("%s is not on a known local file system", path)
	}
	return nil
}

// Watch watches files and directories. It is not safe for concurrent use.
type Watch struct {
	inotify    int
	mounts     int             // /proc/self/mountinfo, which poll(2) reports after a mount
	seen       map[string]bool // the arguments of watchPath
	err        error
	hasChanged bool
}

// NewWatch returns a watch of nothing. The caller must close it.
func NewWatch() *Watch {
	inotify, inotifyErr := unix.InotifyInit1(unix.IN_CLOEXEC)
	mounts, mountsErr := unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	return &Watch{inotify: inotify, mounts: mounts, seen: map[string]bool{},
		err: cmp.Or(os.NewSyscallError("inotify_init1", inotifyErr), os.NewSyscallError("open /proc/self/mountinfo", mountsErr))}
}

// Add watches a file, or a directory and its entries. It also watches the directories and links that lead there.
// It does nothing if w is nil.
func (w *Watch) Add(path string) {
	if w != nil {
		w.watchPath(path)
		w.watch(path, changed)
	}
}

// watchPath watches whether a path comes to name another file.
func (w *Watch) watchPath(path string) {
	path = strings.TrimRight(path, "/")
	if path == "" || w.seen[path] || w.err != nil {
		return
	}
	w.seen[path] = true
	dir, _ := filepath.Split(path) // filepath.Dir would resolve ".." without regard to links
	w.watchPath(dir)
	w.watch(path, replaced|unix.IN_DONT_FOLLOW)
	target, err := os.Readlink(path)
	if err != nil {
		return
	}
	w.watch(path, unix.IN_ATTRIB|unix.IN_DONT_FOLLOW) // a link that has a second name is not deleted when it is replaced
	if !filepath.IsAbs(target) {
		target = dir + target
	}
	w.watchPath(target)
}

func (w *Watch) watch(path string, events uint32) {
	if w.err != nil {
		return
	}
	if _, err := unix.InotifyAddWatch(w.inotify, path, events|unix.IN_MASK_ADD); err != nil {
		w.err = &os.PathError{Op: "inotify_add_watch", Path: path, Err: err}
		return
	}
	w.err = checkLocal(path)
}

// Err returns why the watch may miss a change, or nil.
func (w *Watch) Err() error { return w.err }

// IsQuiet reports whether it is certain that nothing has changed since the paths were added. It does not block.
func (w *Watch) IsQuiet() bool {
	if w.err != nil || w.hasChanged {
		return false
	}
	ready, err := unix.Poll([]unix.PollFd{{Fd: int32(w.inotify), Events: unix.POLLIN}, {Fd: int32(w.mounts), Events: unix.POLLPRI}}, 0)
	if err == unix.EINTR {
		return w.IsQuiet()
	}
	w.hasChanged = ready != 0 || err != nil
	return !w.hasChanged
}

// Close ends the watch. It is safe to call twice.
func (w *Watch) Close() {
	unix.Close(w.inotify) // it is -1 if it is not open
	unix.Close(w.mounts)
	w.inotify, w.mounts, w.err = -1, -1, os.ErrClosed
}
