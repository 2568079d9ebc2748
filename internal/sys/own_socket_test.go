//go:build unix

package sys_test

import (
	"net"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/sys"
)

func TestHasSocketComparesBothEnds(t *testing.T) {
	for _, host := range []string{"127.0.0.1", "[::1]"} {
		t.Run(host, func(t *testing.T) {
			ln, err := net.Listen("tcp", host+":0")
			if err != nil {
				t.Skip(err)
			}
			defer ln.Close()
			conn, err := net.Dial("tcp", ln.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			local, remote := conn.LocalAddr().(*net.TCPAddr).AddrPort(), conn.RemoteAddr().(*net.TCPAddr).AddrPort()
			if has, err := sys.HasSocket(local, remote); !has || err != nil {
				t.Errorf("an open socket: %v, %v", has, err)
			}
			if has, _ := sys.HasSocket(local, local); has {
				t.Error("a socket with another peer counts")
			}
			conn.Close()
			if has, _ := sys.HasSocket(local, remote); has {
				t.Error("a closed socket counts")
			}
		})
	}
}
