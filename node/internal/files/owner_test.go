package files

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"github.com/rs/zerolog"
)

func TestPortWithoutUsersAdmitsOnlyThisProcess(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	conn, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	var result error = syscall.EMFILE
	l := guard(ln, zerolog.Nop(), func() error { return result })
	if l.isProbed {
		t.Error("a probe without descriptors counts")
	}
	result = errors.ErrUnsupported
	if !l.admit(conn) || !l.lacksUsers {
		t.Error("this process is not admitted as such on a system that cannot tell users apart")
	}
	client.Close() // now no descriptor of this process has the other end
	if l.admit(conn) {
		t.Error("another process is admitted on a system that cannot tell users apart")
	}
}
