package sys_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sys"
)

func pair(t *testing.T) (near, far *sys.RawConn) {
	t.Helper()
	ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	dialed, err := net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := ln.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialed.Close(); accepted.Close() })
	return sys.NewRawConn(dialed), sys.NewRawConn(accepted)
}

func TestWriteLargerThanTheSocketsBuffers(t *testing.T) {
	near, far := pair(t)
	sent := make([]byte, 16<<20)
	rand.Read(sent)
	go func() {
		_, _ = near.Write(sent) // the reader notices what is missing
		near.Close()
	}()
	if got, err := io.ReadAll(far); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("got %d bytes and %v, want the %d that were sent", len(got), err, len(sent))
	}
}

func TestReadAndWriteAllocateNothing(t *testing.T) {
	near, far := pair(t)
	b := make([]byte, 1)
	allocations := testing.AllocsPerRun(100, func() {
		if _, err := near.Write(b); err != nil {
			t.Fatal(err)
		}
		if _, err := far.Read(b); err != nil {
			t.Fatal(err)
		}
	})
	if allocations > 0 {
		t.Errorf("got %v allocations, want none", allocations)
	}
}

func TestReadErrors(t *testing.T) {
	for want, cause := range map[error]func(near, far *sys.RawConn){
		io.EOF:                 func(_, far *sys.RawConn) { far.Close() },
		syscall.ECONNRESET:     func(_, far *sys.RawConn) { _ = far.SetLinger(0); far.Close() },
		net.ErrClosed:          func(near, _ *sys.RawConn) { near.Close() },
		os.ErrDeadlineExceeded: func(near, _ *sys.RawConn) { _ = near.SetReadDeadline(time.Now()) },
	} {
		for _, whenReadable := range []bool{false, true} {
			near, far := pair(t)
			read := func() error { _, err := near.Read(make([]byte, 1)); return err }
			go cause(near, far)
			var err error
			if whenReadable {
				err = near.WhenReadable(read)
			} else {
				err = read()
			}
			if !errors.Is(err, want) {
				t.Errorf("in WhenReadable: %t: got %v, want %v", whenReadable, err, want)
			}
		}
	}
}

func TestWriteEndsAtItsDeadline(t *testing.T) {
	near, _ := pair(t)
	_ = near.SetWriteDeadline(time.Now().Add(20 * time.Millisecond))
	if n, err := near.Write(make([]byte, 64<<20)); n == 64<<20 || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("wrote %d bytes to a peer that does not read, with the error %v", n, err)
	}
}

func TestAskIfSilent(t *testing.T) {
	near, far := pair(t)
	answer := make([]byte, 1)
	if !near.AskIfSilent(func() bool { _, err := far.Write([]byte("a")); return err == nil }) {
		t.Fatal("a silent connection was not asked")
	}
	if _, err := near.Read(answer); err != nil || string(answer) != "a" {
		t.Fatalf("the answer is %q: %v", answer, err)
	}
	_ = far.CloseWrite()
	_, _ = near.Read(answer) // waits for the end, which the poller reports only once
	if near.AskIfSilent(func() bool { return false }) {
		t.Error("a connection that has ended was asked")
	}
}

func TestAskIfSilentFindsSurplusBytes(t *testing.T) {
	near, far := pair(t)
	_, _ = far.Write([]byte("ab"))
	if _, err := near.Read(make([]byte, 1)); err != nil { // both bytes arrive in one segment
		t.Fatal(err)
	}
	if near.AskIfSilent(func() bool { return false }) {
		t.Error("a connection with an unread byte was asked")
	}
}

func TestAskIfSilentWaitsForTheAnswer(t *testing.T) {
	near, _ := pair(t)
	var deadline time.Time
	near.AskIfSilent(func() bool {
		deadline = time.Now().Add(10 * time.Millisecond)
		return near.SetReadDeadline(deadline) == nil
	})
	if time.Now().Before(deadline) {
		t.Error("it returned before its deadline, although nothing had arrived")
	}
}
