package fileserver

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
)

// The texts are short, because other POPs get only 256 bytes of a fault.

func outsideRoots(path, real string) error {
	reason := "is outside this POP's file_roots; move the files, or add their directory to that setting and reload"
	if real != path {
		return &ForbiddenError{"it leads to " + real + ", which " + reason}
	}
	return &ForbiddenError{"it " + reason}
}

// homes are the directories that systemd's ProtectHome hides.
var homes = []string{"/home", "/root", "/run/user"}

const dropIn = `run "systemctl edit edgeproxy", add %s under [Service], and restart`

// explain adds the remedy to an error of openDir.
func (a *Access) explain(path string, err error) error {
	if _, forbidden := errors.AsType[*ForbiddenError](err); forbidden {
		return err
	}
	real := resolve(path, maxLinks, func(fs.FileInfo) bool { return true })
	root, home := containing(a.roots, real), containing(homes, real)
	switch {
	case root == "":
		return outsideRoots(path, real)
	case home != "" && isHidden(home, root):
		return fmt.Errorf("systemd hides %s: "+dropIn, home, "ProtectHome=tmpfs and BindReadOnlyPaths="+root)
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("it does not exist; create it, or mount it if the POP runs in a container")
	case errors.Is(err, syscall.ENOTDIR):
		return errors.New("it is not a directory; give the directory that holds the files")
	case !errors.Is(err, fs.ErrPermission):
		return err
	}
	closed, info := lastVisible(real)
	if group := groupWith(info, 0o010); group != "" {
		return fmt.Errorf("only a group may read %s: "+dropIn, closed, "SupplementaryGroups="+group)
	}
	return fmt.Errorf("user %s may not read it; run: chmod o+rx %s", userName(), closed)
}

// lastVisible returns the last directory on the way to path that can be seen. The info is nil if there is none.
func lastVisible(path string) (string, fs.FileInfo) {
	info, err := os.Stat(path)
	for err != nil && path != "/" {
		path = filepath.Dir(path)
		info, err = os.Stat(path)
	}
	return path, info
}

// groupWith returns the group of a file if that has a permission and is not root, and otherwise "".
func groupWith(info fs.FileInfo, bit fs.FileMode) string {
	if info == nil || info.Mode()&bit == 0 || statOf(info).Gid == 0 {
		return ""
	}
	return groupName(statOf(info).Gid)
}

// isHidden reports whether ProtectHome has replaced a home by a closed directory, or by one that lacks the root.
func isHidden(home, root string) bool {
	info, err := os.Stat(home)
	_, rootErr := os.Stat(root)
	return err == nil && (info.Mode().Perm() == 0 || rootErr != nil && os.Getenv("INVOCATION_ID") != "")
}

// userName returns the name of this process's user, or its number.
func userName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return strconv.Itoa(os.Geteuid())
}

func groupName(gid uint32) string {
	id := strconv.Itoa(int(gid))
	if g, err := user.LookupGroupId(id); err == nil {
		return g.Name
	}
	return id
}
