package files

import (
	"errors"
	"net"
	"os"
	"testing"
)

// connectTo returns both ends of a connection at a loopback address.
func connectTo(t *testing.T, host string) (client *net.TCPConn, server net.Conn) {
	ln, err := net.Listen("tcp", host+":0")
	if err != nil {
		t.Skip(err)
	}
	defer ln.Close()
	if client, err = net.DialTCP("tcp", nil, ln.Addr().(*net.TCPAddr)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	if server, err = ln.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Close() })
	return client, server
}

func TestPeerHasAUserUntilItCloses(t *testing.T) {
	if _, err := os.Stat("/proc/sys/net/ipv4/tcp_abort_on_overflow"); err != nil {
		t.Skip("this sandbox does not have the network stack of Linux")
	}
	for _, host := range []string{"127.0.0.1", "[::1]"} {
		t.Run(host, func(t *testing.T) {
			client, server := connectTo(t, host)
			client.CloseWrite()
			if user, err := peerUser(server); err != nil || user != os.Geteuid() {
				t.Errorf("a half-closed socket has the user %d, %v", user, err)
			}
			client.Close()
			if user, err := peerUser(server); !errors.Is(err, errNoPeer) {
				t.Errorf("a closed socket has the user %d, %v", user, err)
			}
		})
	}
}
