package fileserver

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// The errors about sockets fit the 120 bytes of a verdict, with their remedies.

var errSocketOutside = &ForbiddenError{"the socket is outside this POP's socket_roots; add its directory to that setting and reload"}

// WithSocket calls connect with a name of the Unix socket at path. It returns a *ForbiddenError instead, unless the
// socket is a root or lies below one after all links are followed.
func (a *Access) WithSocket(path string, connect func(name string) error) error {
	if len(a.roots) == 0 {
		return errSocketOutside
	}
	socket, err := locateSocket(path)
	if err != nil {
		return a.explainUnreached(path, err)
	}
	defer socket.Close()
	switch {
	case containing(a.roots, socket.path) == "", socket.path != path && !socket.isAtItsPath():
		return errSocketOutside
	case socket.info.Mode().Type() != fs.ModeSocket:
		return errors.New("the path is not a socket; give the one at which the app listens")
	}
	if err = connect(socket.socketName()); errors.Is(err, fs.ErrPermission) {
		return socketPermission(socket.info, 0o020, "give the socket the mode 660 and a group other than root")
	}
	return err
}

// isAtItsPath reports whether h.path leads to the file. Below /proc are files with the paths of other containers.
func (h *handle) isAtItsPath() bool {
	info, err := os.Stat(h.path)
	return err == nil && os.SameFile(info, h.info)
}

// explainUnreached adds the remedy to an error of locateSocket.
func (a *Access) explainUnreached(path string, err error) error {
	real := resolve(path, maxLinks, func(fs.FileInfo) bool { return true })
	hidden := containing(append([]string{"/tmp", "/var/tmp"}, homes...), real)
	switch {
	case containing(a.roots, real) == "":
		return errSocketOutside
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission):
		return err
	case hidden != "" && os.Getenv("INVOCATION_ID") != "":
		return fmt.Errorf("the socket does not exist for the POP, from which systemd hides %s; put it below /run", hidden)
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("the socket does not exist; start the app or php-fpm, or mount its directory if the POP runs in a container")
	}
	closed, info := lastVisible(real)
	return socketPermission(info, 0o010, "run: chmod o+x "+closed)
}

// socketPermission advises the group of a file if that has the needed bit, and otherwise the other remedy.
func socketPermission(info fs.FileInfo, groupBit fs.FileMode, otherRemedy string) error {
	if group := groupWith(info, groupBit); group != "" {
		return fmt.Errorf("permission denied: "+dropIn, "SupplementaryGroups="+group)
	}
	return fmt.Errorf("permission denied for user %s; %s", userName(), otherRemedy)
}
