package fileserver

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// Access says what a POP may read. It is immutable.
type Access struct {
	roots   []string               // without links
	private map[disk.FileID]string // the private files and all directories above them, each with its path

	linkRoots     []string // without links
	obeysHtaccess bool
}

func statOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

// NewAccess returns the access to everything below the roots. It follows their links now, and never again. A root with
// a link of another user than root and this process's matches nothing: a user that deploys must not be able to move it.
func NewAccess(roots []string) *Access {
	isTrusted := func(link fs.FileInfo) bool { return slices.Contains([]int{0, os.Geteuid()}, int(statOf(link).Uid)) }
	a := &Access{}
	for _, root := range roots {
		a.roots = append(a.roots, resolve(filepath.Clean(root), maxLinks, isTrusted))
	}
	return a
}

// ForPHP returns a copy of a with the settings php_link_roots and php_htaccess.
func (a *Access) ForPHP(linkRoots []string, obeysHtaccess bool) *Access {
	next := *a
	next.linkRoots, next.obeysHtaccess = NewAccess(linkRoots).roots, obeysHtaccess
	return &next
}

const maxLinks = 40

// resolve replaces the links of an absolute path, as far as the path can be read and follows allows.
func resolve(path string, links int, follows func(link fs.FileInfo) bool) string {
	names := strings.Split(path, "/")
	for i := 2; i <= len(names) && links > 0; i++ {
		link := strings.Join(names[:i], "/")
		target, err := os.Readlink(link)
		if err != nil {
			continue
		}
		if info, err := os.Lstat(link); err != nil || !follows(info) {
			break
		}
		if !filepath.IsAbs(target) {
			target = filepath.Join(filepath.Dir(link), target)
		}
		return resolve(filepath.Join(target, filepath.Join(names[i:]...)), links-1, follows)
	}
	return path
}

// privateDepth is the number of levels of a private directory that are read, as many as cert_dir can have.
const privateDepth = 2

// Except returns the access to a's roots without these files and directories, as they are now. It ignores those
// that do not exist.
func (a *Access) Except(private []string) *Access {
	next := &Access{roots: a.roots, private: map[disk.FileID]string{}, obeysHtaccess: a.obeysHtaccess}
	for _, path := range private {
		next.addPrivate(path, privateDepth)
	}
	next.linkRoots = slices.DeleteFunc(slices.Clone(a.linkRoots), func(root string) bool {
		info, err := os.Stat(root)
		return err == nil && next.isPrivate(info)
	})
	return next
}

func (a *Access) addPrivate(path string, depth int) {
	path, _ = filepath.Abs(path) // without a working directory the next step fails
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return
	}
	for next := real; a.addID(next); {
		next = filepath.Dir(next)
	}
	if depth == 0 {
		return
	}
	entries, _ := os.ReadDir(real) // a file has none
	for _, e := range entries {
		a.addPrivate(filepath.Join(real, e.Name()), depth-1)
	}
}

// addID adds one path to a.private. It returns false if that has it already, or the path does not exist.
func (a *Access) addID(path string) bool {
	info, err := os.Stat(path)
	if err != nil || a.private[disk.IDOf(info)] != "" {
		return false
	}
	a.private[disk.IDOf(info)] = path
	return true
}

// isPrivate reports whether a file is private, or a directory holds one that is.
func (a *Access) isPrivate(info fs.FileInfo) bool {
	path, listed := a.private[disk.IDOf(info)]
	if !listed {
		return false
	}
	now, err := os.Stat(path) // a new file can have the inode of a removed one
	return err == nil && os.SameFile(now, info)
}

// containing returns the first of dirs that is path or lies above it, or "".
func containing(dirs []string, path string) string {
	for _, dir := range dirs {
		if rest, ok := strings.CutPrefix(path, dir); ok && (rest == "" || rest[0] == '/') {
			return dir
		}
	}
	return ""
}

// Check returns an error with a remedy if the directory cannot be served now. A *ForbiddenError means that it may not.
func (a *Access) Check(path string) error {
	dir, err := a.openDir(path)
	if err != nil {
		return a.explain(path, err)
	}
	return dir.Close()
}

// ForbiddenError is the error for a directory or a socket that a POP must not use.
type ForbiddenError struct{ reason string }

func (e *ForbiddenError) Error() string { return e.reason }

// openDir follows the links of a path, and checks the directory at which they have ended.
func (a *Access) openDir(path string) (*handle, error) {
	dir, err := locate(nil, path+"/.") // the dot needs the permission to search it
	switch {
	case err != nil:
		return nil, err
	case containing(a.roots, dir.path) == "":
		err = outsideRoots(path, dir.path)
	case a.isPrivate(dir.info):
		err = &ForbiddenError{"it holds the POP's database, settings, keys or certificates; give the files a directory of their own"}
	default:
		return dir, nil
	}
	dir.Close()
	return nil, err
}

// find returns a regular file in a directory. It follows all links, and then checks the file at which they have ended.
func (a *Access) find(dir *handle, name string) (*handle, error) {
	found, err := locate(dir, "./"+name)
	if os.IsPermission(err) && leaves(dir, name) {
		err = errLinkLeaves
	}
	if err != nil {
		return nil, err
	}
	if err := a.checkFile(dir, found); err != nil {
		found.Close()
		return nil, err
	}
	found.dir = disk.IDOf(dir.info)
	return found, nil
}

// checkFile returns errDirectory or a hiddenError, unless the file may be served.
func (a *Access) checkFile(dir, file *handle) error {
	inside, isInside := strings.CutPrefix(file.path+"/", a.topOf(dir, file)+"/")
	switch err := checkName(strings.TrimSuffix(inside, "/")); {
	case !isInside:
		return errLinkLeaves
	case err != nil:
		return err
	}
	return a.checkKind(dir, file)
}

// topOf returns the directory in which a file must lie. A link of a PHP site may lead into php_link_roots.
func (a *Access) topOf(dir, file *handle) string {
	root := containing(a.linkRoots, file.path)
	switch {
	case !dir.runsPHP, root == "", dir.contains(file):
		return dir.path
	case root == file.path && !file.info.IsDir(): // its name must be checked too
		return filepath.Dir(root)
	}
	return root
}

// checkKind returns errDirectory or errPrivate, unless a file is regular and not the POP's own.
func (a *Access) checkKind(dir, file *handle) error {
	switch {
	case file.info.IsDir():
		return errDirectory
	case !file.info.Mode().IsRegular() || a.isPrivate(file.info):
		return errPrivate
	case filepath.Dir(file.path) == dir.path: // openDir has checked it
		return nil
	}
	if parent, err := os.Stat(filepath.Dir(file.path)); err != nil || a.isPrivate(parent) { // mounted below dir
		return errPrivate
	}
	return nil
}

// leaves reports whether a name that cannot be looked up has a link out of the directory.
func leaves(dir *handle, name string) bool {
	root, err := os.OpenRoot(dir.path)
	if err != nil {
		return false
	}
	defer root.Close()
	_, err = root.Stat(name)
	return !os.IsPermission(err)
}

// checkName returns a hiddenError if the names of a path within a directory forbid serving it.
func checkName(path string) error {
	parent := ""
	for name := range strings.SplitSeq(path, "/") {
		if strings.HasPrefix(name, ".") && name != ".well-known" && (name != ".pnpm" || parent != "node_modules") {
			return errDotName
		}
		parent = name
	}
	name := strings.ToLower(filepath.Base(path))
	isSource := strings.Contains(name, ".php") || strings.Contains(name, ".phtml") // also .php8, .php~ and .php.bak
	if isSource && contentType(name) == unknownType {
		return errSource
	}
	return nil
}
