//go:build unix

package proxy

import (
	"syscall"

	"golang.org/x/sys/unix"
)

const keepAliveSeconds = 60 // of silence before the first probe

// keepAlive makes the kernel probe a silent peer after a minute and drop the connection
// after about two more (nine probes of 15 s). A client that vanished then frees its
// slot long before the idle timeout.
func keepAlive(c syscall.RawConn) error {
	return setOptions(c, socketOption{unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1},
		socketOption{unix.IPPROTO_TCP, keepIdle, keepAliveSeconds}, socketOption{unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 15})
}

// noDelay turns off Nagle's algorithm.
func noDelay(c syscall.RawConn) error {
	return setOptions(c, socketOption{unix.IPPROTO_TCP, unix.TCP_NODELAY, 1})
}

type socketOption struct{ level, name, value int }

func setOptions(c syscall.RawConn, options ...socketOption) error {
	var failed error
	err := c.Control(func(fd uintptr) {
		for _, o := range options {
			if failed = unix.SetsockoptInt(int(fd), o.level, o.name, o.value); failed != nil {
				return
			}
		}
	})
	if failed != nil {
		return failed
	}
	return err
}
