package device

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// socketDir is the directory where wg(8) and wgctrl look for devices that run in a process.
const socketDir = "/var/run/wireguard"

// uapiSocket is the Unix socket through which wg(8) reads and configures the device.
type uapiSocket struct {
	listener net.Listener
	path     string
	serving  sync.WaitGroup

	mu     sync.Mutex
	conns  map[net.Conn]struct{}
	closed bool
}

// openUAPISocket opens the socket and calls handle for every connection, which handle
// closes. If a killed process has left a socket of the same name, and no other process
// answers there, it replaces that socket.
func openUAPISocket(dir, name string, handle func(net.Conn)) (*uapiSocket, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, name+".sock")
	// wg(8) removes a socket that no process listens on, and between bind and listen that
	// is the case here. So the socket gets its final name after listen.
	tempPath := fmt.Sprintf("%s.%d", path, os.Getpid())
	_ = os.Remove(tempPath) // left by a process with the same ID that was killed at this point
	l, err := listenUnix(tempPath)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(nameSocket(tempPath, path), os.Remove(tempPath)); err != nil {
		l.Close()
		return nil, err
	}
	s := &uapiSocket{listener: l, path: path, conns: make(map[net.Conn]struct{})}
	s.serving.Go(func() { s.accept(handle) })
	return s, nil
}

// nameSocket gives a socket its final name. It replaces a socket that a killed process has
// left.
func nameSocket(tempPath, path string) error {
	err := os.Link(tempPath, path)
	if !errors.Is(err, os.ErrExist) {
		return err
	}
	if c, err := net.Dial("unix", path); err == nil {
		c.Close()
		return fmt.Errorf("socket %s is in use by another process", path)
	} else if !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return os.Link(tempPath, path)
}

// listenUnix opens a socket that only this user can open, because the private key can be
// read from it. On Linux the file gets the mode that the socket has before bind. So there
// is no moment with another mode, and no need to change the umask, which is the whole
// process's.
func listenUnix(path string) (net.Listener, error) {
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		if err2 := c.Control(func(fd uintptr) { err = unix.Fchmod(int(fd), 0o600) }); err2 != nil {
			return err2
		}
		return err
	}}
	l, err := lc.Listen(context.Background(), "unix", path)
	if err != nil {
		return nil, err
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	return l, nil
}

func (s *uapiSocket) accept(handle func(net.Conn)) {
	for {
		c, err := s.listener.Accept()
		if err != nil {
			return
		}
		s.mu.Lock()
		if s.closed {
			s.mu.Unlock()
			c.Close()
			return
		}
		s.conns[c] = struct{}{}
		s.mu.Unlock()
		s.serving.Go(func() {
			handle(c)
			s.mu.Lock()
			delete(s.conns, c)
			s.mu.Unlock()
		})
	}
}

// close closes the socket and its connections, and removes the file.
func (s *uapiSocket) close() error {
	err := os.Remove(s.path)
	if errors.Is(err, os.ErrNotExist) {
		err = nil // already removed
	}
	err = errors.Join(err, s.listener.Close())
	s.mu.Lock()
	s.closed = true
	for c := range s.conns {
		c.Close()
	}
	s.mu.Unlock()
	s.serving.Wait()
	return err
}
