package files

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/rs/zerolog"
)

func TestProbeWithoutDescriptorsIsRepeated(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	client.Close() // so that no system knows its user
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	var result error = syscall.EMFILE
	l := guard(ln, zerolog.Nop(), func() error { return result })
	if l.admit(conn) {
		t.Error("an unknown user is admitted while descriptors are short")
	}
	result = errors.ErrUnsupported
	if !l.admit(conn) {
		t.Error("the port stays closed on a system that cannot tell users apart")
	}
}
