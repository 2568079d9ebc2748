package fileserver

import (
	"io/fs"
	"os"
	"strconv"

	"github.com/edgeproxy/edgeproxy/internal/disk"
	"golang.org/x/sys/unix"
)

// handle refers to one file or directory, whatever happens to its name afterwards.
type handle struct {
	*os.File
	fd   int
	path string // without links, as the kernel reports it
	info fs.FileInfo
	dir  disk.FileID // in which Access.find has found it

	runsPHP     bool       // it is the top of a PHP site
	guardReason string     // see Dir.checkHtaccess
	topRules    *pathRules // of such a top, once Dir.readRules has read them
}

func (h *handle) contains(file *handle) bool { return containing([]string{h.path}, file.path) != "" }

// locate returns the handle of a name in a directory, or of an absolute path if dir is nil. It follows all links.
func locate(dir *handle, name string) (*handle, error) {
	at := unix.AT_FDCWD
	if dir != nil {
		at = dir.fd
	}
	fd, err := locateAt(at, name)
	for err == unix.EINTR {
		fd, err = locateAt(at, name)
	}
	if err != nil {
		return nil, err
	}
	h := &handle{File: os.NewFile(uintptr(fd), name), fd: fd}
	if h.info, err = h.Stat(); err == nil {
		h.path, err = pathOf(fd, h.info.IsDir())
	}
	if err != nil {
		h.Close()
		return nil, err
	}
	return h, nil
}

// statAt describes a name in a directory. It follows all links, and is cheaper than locate.
func statAt(dir *handle, name string) (stat unix.Stat_t, err error) {
	err = unix.Fstatat(dir.fd, "./"+name, &stat, 0)
	return stat, err
}

// reopen opens the file for reading. It returns errPrivate for the POP's database.
func (h *handle) reopen() (*disk.File, error) {
	id := disk.IDOf(h.info)
	if disk.IsClaimed(id) {
		return nil, errPrivate
	}
	file, err := os.OpenFile(descriptorDir+strconv.Itoa(h.fd), os.O_RDONLY|unix.O_NONBLOCK, 0) // the flag saves os four system calls
	if err != nil {
		return nil, err
	}
	return disk.NewFile(file, id), nil
}
