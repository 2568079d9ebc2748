//go:build unix

package proxy

import (
	"io"
	"net"
	"syscall"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
	"golang.org/x/sys/unix"
)

// pump moves what src has for now. It returns true if that was the last, with the
// reason in d.err, and false to be called again when src has more.
func (d *direction) pump(uintptr) bool {
	defer d.foundEmpty.Store(true)
	if d.useSplice && !d.splice() {
		return d.err != nil
	}
	pool := &buffers
	if _, secure := d.dst.connection.(*tlsConn); secure {
		pool = &bulkBuffers
	}
	buf := pool.Get().(*[]byte)
	for d.move(*buf) {
	}
	pool.Put(buf)
	return d.err != nil
}

// move reads once from src and writes the bytes to dst. It returns false if there were
// none or if the direction has ended.
func (d *direction) move(buf []byte) bool {
	if d.session.endReason.Load() != uint32(endOpen) {
		d.err = net.ErrClosed // a transfer that never waits would not notice the deadline
		return false
	}
	n, err := sys.RawRead(d.src.fd, buf)
	switch {
	case err == syscall.EAGAIN:
		return false
	case err != nil:
		d.err = err
		return false
	case n == 0:
		d.err = d.srcEndError()
		return false
	}
	if d.err = d.write(buf[:n]); d.err != nil {
		return false
	}
	return n < len(buf) || d.dst.fd < 0 || d.splice()
}

// write writes b to dst. It waits while dst accepts none. The error is a *writeError.
func (d *direction) write(b []byte) error {
	if d.dst.fd < 0 {
		return d.writeInProcess(b)
	}
	if err := d.writeAvailable(&b); err == syscall.EAGAIN {
		rest := b // only this path allocates
		return d.whenWritable(func() error { return d.writeAvailable(&rest) })
	} else if err != nil {
		return &writeError{err}
	}
	return nil
}

// writeAvailable writes as much of rest as dst accepts for now, and removes that from rest.
func (d *direction) writeAvailable(rest *[]byte) error {
	for len(*rest) > 0 {
		before := d.beginWrite(len(*rest))
		n, err := sys.RawWrite(d.dst.fd, *rest)
		if err != nil {
			return err
		}
		d.countDelivered(int64(n), before)
		*rest = (*rest)[n:]
	}
	return nil
}

// whenWritable calls fn each time dst becomes writable, until fn returns something
// other than EAGAIN. The error is a *writeError.
func (d *direction) whenWritable(fn func() error) error {
	d.phase.Store(writing)
	defer d.phase.Store(reading)
	var broken error
	err := d.dst.raw.Write(func(uintptr) bool {
		broken = fn()
		return broken != syscall.EAGAIN
	})
	if err != nil { // the session was ended during the wait
		broken = err
	}
	if broken != nil {
		return &writeError{broken}
	}
	return nil
}

// srcEndError returns how src ended after a read of 0 bytes: io.EOF for a FIN, ECONNRESET for a reset.
//
// The kernel reports a reset only once, possibly to a write of the opposite direction.
// This read then returns 0 bytes, and passing that on as a FIN would make truncated
// data look complete. poll tells them apart. A socket on which only one direction has
// ended has no POLLHUP unless it was reset. If POLLERR is set as well, the error has
// not been reported yet: the FIN came before the reset, or this read would have
// returned the error.
func (d *direction) srcEndError() error {
	if !dialer.HangupIsReset(d.src.connection) {
		return io.EOF
	}
	if o := d.opposite(); o.phase.Load() != srcEnded && poll(d.src.fd)&(unix.POLLHUP|unix.POLLERR) == unix.POLLHUP &&
		o.phase.Load() != srcEnded { // the opposite direction may have shut it down meanwhile
		return syscall.ECONNRESET
	}
	return io.EOF
}

// srcFailed reports whether src has been reset while this direction does not read it,
// because it waits for dst or because src had sent its FIN.
func (d *direction) srcFailed() bool {
	return d.src.fd >= 0 && d.phase.Load() != reading && poll(d.src.fd)&unix.POLLERR != 0
}

// readAgainAtUrgentData ends the wait for src if urgent data is next. Linux lets a read there return nothing
// if a signal is pending, although more bytes follow and epoll will not report them again. Go's runtime
// sends signals to interrupt goroutines. It makes no system call for an idle connection.
func (d *direction) readAgainAtUrgentData() {
	if !d.foundEmpty.Swap(false) || d.phase.Load() != reading {
		return
	}
	if at, err := unix.IoctlGetInt(d.src.fd, unix.SIOCATMARK); err == nil && at != 0 {
		_ = d.src.SetReadDeadline(pastDeadline)
	}
}

// poll returns the events that are pending on a socket.
func poll(fd int) int16 {
	fds := [1]unix.PollFd{{Fd: int32(fd)}}
	for {
		switch _, err := unix.Poll(fds[:], 0); err {
		case nil:
			return fds[0].Revents
		case unix.EINTR:
		default:
			return 0
		}
	}
}

// unsentBytes returns how many bytes were written to a socket and are not acknowledged yet. It
// returns 0 if they never will be, because the other side has reset the connection.
func unsentBytes(fd int32) int {
	n, err := unix.IoctlGetInt(int(fd), unix.TIOCOUTQ)
	if err != nil {
		return 0
	}
	if _, err := unix.Getpeername(int(fd)); err != nil { // the kernel counts them even after a reset
		return 0
	}
	return n
}
