//go:build unix

package proxy

import (
	"net"
	"testing"
	"time"
)

// TestUnsentAfterReset: what a socket has not sent is no reason to wait once its other side has
// reset the connection.
func TestUnsentAfterReset(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	reader, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	writer := accepted.(*net.TCPConn)
	left := func() (n int) {
		raw, err := writer.SyscallConn()
		if err == nil {
			err = raw.Control(func(fd uintptr) { n = unsentBytes(int32(fd)) })
		}
		if err != nil {
			t.Fatal(err)
		}
		return n
	}

	data := make([]byte, 1<<20)
	eventually(t, "the reader's buffer is full, and bytes are left in this socket's", func() bool {
		_ = writer.SetWriteDeadline(time.Now().Add(100 * time.Millisecond))
		_, err := writer.Write(data)
		return err != nil && left() > 0
	})
	reader.Close() // with unread bytes: a reset
	for end := time.Now().Add(patience); left() > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d bytes wait for a reader that is gone", left())
		}
	}
}
