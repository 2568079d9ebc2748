package disk

import (
	"os"
	"path/filepath"
	"syscall"
)

const others = 0o007

// CreatePrivate creates an empty file that other users cannot read. It leaves an existing file alone, and leaves
// errors to the code that opens the file.
func CreatePrivate(path string) {
	if _, err := os.Stat(path); err == nil { // closing the file would end this process's locks on it
		return
	}
	if f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o640); err == nil {
		f.Close()
	}
}

// CloseToOthers removes the permissions of other users from a regular file. It reports whether it has changed the file.
func CloseToOthers(path string) (changed bool, err error) {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() || info.Mode()&others == 0 {
		return false, err
	}
	err = os.Chmod(path, info.Mode()&^others)
	return err == nil, err
}

// InheritOwner gives a file that root has created to the owner of its directory, so that a service can use it.
func InheritOwner(path string) {
	var dir syscall.Stat_t
	if os.Geteuid() == 0 && syscall.Stat(filepath.Dir(path), &dir) == nil {
		_ = os.Lchown(path, int(dir.Uid), int(dir.Gid)) // there is no file after a command that has failed
	}
}
