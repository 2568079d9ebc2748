package dialer

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/sys"
)

func TestResetBelowTLSIsNoCleanEnd(t *testing.T) {
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	for linger, want := range map[int]error{-1: io.EOF, 0: syscall.ECONNRESET} {
		near, err := net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr))
		if err != nil {
			t.Fatal(err)
		}
		defer near.Close()
		far, err := ln.AcceptTCP()
		if err != nil || errors.Join(far.SetLinger(linger), far.Close()) != nil {
			t.Fatal("cannot close the backend's end: ", err)
		}
		_, _ = near.Read(make([]byte, 1)) // takes the error, as a write would
		if _, err := (&belowTLS{Conn: sys.NewRawConn(near)}).Read(make([]byte, 1)); err != want {
			t.Errorf("with linger %d: %v, want %v", linger, err, want)
		}
	}
}
