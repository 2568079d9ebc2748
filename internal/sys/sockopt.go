package sys

import (
	"errors"
	"net"
	"syscall"
	"time"
)

// This file sets options of sockets, mostly of those below a connection that many clients share. Its
// functions do nothing if there is no such socket, or on other systems than Linux.

// PreferBBR chooses the congestion control BBR, which does not take a lost packet for a full line.
// It reports whether the kernel has accepted that.
func PreferBBR(conn net.Conn) (ok bool) {
	control(conn, func(fd int) { ok = setBBR(fd) == nil })
	return ok
}

// LocalRTT is the round trip below which BBR gains nothing, while its timers cost CPU.
const LocalRTT = 2 * time.Millisecond

// PreferBBRIfRemote is PreferBBR for a connection whose handshake has taken at least LocalRTT.
func PreferBBRIfRemote(conn net.Conn) {
	control(conn, func(fd int) {
		if roundTrip(fd) >= LocalRTT {
			_ = setBBR(fd) // the connection works without it
		}
	})
}

// LimitUnsent limits the bytes that the socket takes although it cannot send them yet. No later
// write can pass them.
func LimitUnsent(conn net.Conn, bytes int) {
	control(conn, func(fd int) { _ = setUnsentLimit(fd, bytes) })
}

// LimitUnsentIfRemote is LimitUnsent for a connection whose round trip is at least LocalRTT.
func LimitUnsentIfRemote(conn net.Conn, bytes int) {
	control(conn, func(fd int) {
		if roundTrip(fd) >= LocalRTT {
			_ = setUnsentLimit(fd, bytes) // the connection works without it
		}
	})
}

// WriteCorked writes b in as few packets as possible. TLS alone would send each record by itself.
func WriteCorked(conn net.Conn, b []byte) (int, error) {
	control(conn, func(fd int) { _ = setCork(fd, 1) })
	defer control(conn, func(fd int) { _ = setCork(fd, 0) })
	return conn.Write(b)
}

// FreeBind lets a socket bind to an address that the machine does not have yet. It is a net.ListenConfig's Control.
func FreeBind(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) { _ = setFreeBind(int(fd)) })
}

// HasVanished reports whether the peer has sent no packet for the given time, and has not answered the last three.
// A peer that is idle or does not read answers the kernel's probes. TCP_USER_TIMEOUT would cut the one that does not read.
func HasVanished(conn net.Conn, after time.Duration) (vanished bool) {
	control(conn, func(fd int) {
		length, unanswered := silence(fd)
		vanished = length > after && unanswered >= 3
	})
	return vanished
}

// Unanswered returns the time since the peer's last packet if data or a keep-alive probe awaits its answer, and otherwise 0.
func Unanswered(conn net.Conn) (length time.Duration) {
	control(conn, func(fd int) { length = unanswered(fd) })
	return length
}

// SetKeepIdle sets the quiet time before the first keep-alive probe, in whole seconds. If the connection has been quiet
// for longer, that probe goes out at once.
func SetKeepIdle(conn net.Conn, idle time.Duration) {
	control(conn, func(fd int) { _ = setKeepIdle(fd, idle) })
}

// HalfOpen delays the last packet of the handshake, and makes each close send a reset in its place, also that of a dial
// that is cancelled. It is a net.Dialer's Control.
func HalfOpen(_, _ string, c syscall.RawConn) (err error) {
	set := func(fd uintptr) {
		err = errors.Join(delayACK(int(fd)), syscall.SetsockoptLinger(int(fd), syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1}))
	}
	if closed := c.Control(set); closed != nil {
		return closed
	}
	return err
}

// control calls fn with the descriptor of conn, or of the connection below its TLS.
func control(conn net.Conn, fn func(fd int)) {
	switch c := conn.(type) {
	case interface{ NetConn() net.Conn }:
		control(c.NetConn(), fn)
	case syscall.Conn:
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { fn(int(fd)) })
		}
	}
}
