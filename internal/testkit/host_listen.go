package testkit

import (
	"errors"
	"net"
	"syscall"
	"testing"
)

// ListenTCPAndUDP listens on one port of a new host in both protocols, until the end of the test.
func ListenTCPAndUDP(t testing.TB) (*net.TCPListener, *net.UDPConn) {
	t.Helper()
	host := net.ParseIP(NewHost())
	for {
		tcp, err := net.ListenTCP("tcp", &net.TCPAddr{IP: host})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { tcp.Close() })
		udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: host, Port: tcp.Addr().(*net.TCPAddr).Port})
		if errors.Is(err, syscall.EADDRINUSE) {
			continue // another socket has this UDP port on all addresses
		} else if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { udp.Close() })
		return tcp, udp
	}
}

// FreeAddress returns an address on a new host that refuses connections, and at which the test may listen.
func FreeAddress(t testing.TB) string {
	t.Helper()
	ln, err := net.Listen("tcp", NewHost()+":0")
	if err != nil {
		t.Fatal(err)
	}
	defer StopListening(ln)
	return ln.Addr().String()
}

// StopListening closes a TCP listener, so that its address refuses connections and is free at once.
// Close alone is not enough: a process that another test is just starting has a copy of the socket.
func StopListening(ln net.Listener) {
	if raw, err := ln.(*net.TCPListener).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RD) }) // works only on Linux
	}
	ln.Close()
}
