package proxy

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"golang.org/x/sys/unix"
)

// withoutFilter runs a test with each relay. On any kernel, its listeners refuse a filter, as some kernels
// do without privileges. A handshake stays incomplete until the client sends, as if the client were far away.
func withoutFilter(t *testing.T, test func(*testing.T, *relay, *net.TCPListener)) {
	for _, impl := range implementations {
		t.Run(impl.name, func(t *testing.T) {
			t.Parallel()
			ln := listen(t)
			r := start(t, impl.make, setup{Config: draining(time.Hour), targets: newBackend(t, echo).targets(), ln: ln})
			server := r.relayUnderTest.(counting)
			<-server.Serving(ln)
			sockets, err := server.Files(ln)
			for _, s := range sockets {
				err = errors.Join(err, setSocketOption(s, unix.SOL_SOCKET, unix.SO_LOCK_FILTER, 1),
					setSocketOption(s, unix.IPPROTO_TCP, unix.TCP_DEFER_ACCEPT, 60), s.Close())
			}
			if err != nil {
				t.Fatal(err)
			}
			test(t, r, ln)
		})
	}
}

func setSocketOption(c syscall.Conn, level, name, value int) error {
	return control(c, func(fd int) error { return unix.SetsockoptInt(fd, level, name, value) })
}

func isBlockedOrClosed(ln *net.TCPListener) bool {
	var ttl int
	err := control(ln, func(fd int) (err error) {
		ttl, err = unix.GetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_MINTTL)
		return err
	})
	return err != nil || ttl == maxTTL
}

func TestStopWithoutFilterCompletesHandshakes(t *testing.T) {
	needs.Slow(t)
	withoutFilter(t, func(t *testing.T, r *relay, ln *net.TCPListener) {
		var clients []*net.TCPConn
		for range 8 {
			clients = append(clients, dial(t, r.addr))
		}
		began := time.Now()
		r.end()
		eventually(t, "the listener is blocked", func() bool { return isBlockedOrClosed(ln) })
		for _, c := range clients {
			_, _ = c.Write([]byte("late")) // if it fails, so does the read
		}
		if time.Since(began) > backlogGrace/2 {
			t.Skip("this machine is too busy to complete the handshakes in time")
		}
		for _, c := range clients {
			expect(t, c, "late")
			roundTrip(t, c)
		}
	})
}

func TestListenerIsBlockedWithoutFilter(t *testing.T) {
	remote := net.Dialer{Timeout: 50 * time.Millisecond, Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_TTL, maxTTL-1) }) // as after one router
	}}
	for _, c := range []struct{ name, listen, dial string }{
		{"IPv4", "127.0.0.1:0", "127.0.0.1"},
		{"IPv6", "[::1]:0", "::1"},
		{"IPv4 at a dual-stack socket", "[::]:0", "127.0.0.1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			ln, err := Listen(t.Context(), c.listen)
			if err != nil {
				t.Skip(err)
			}
			defer ln.Close()
			addr := &net.TCPAddr{IP: net.ParseIP(c.dial), Port: ln.Addr().(*net.TCPAddr).Port}
			if err := errors.Join(setSocketOption(ln, unix.SOL_SOCKET, unix.SO_LOCK_FILTER, 1), blockNewConnections(ln)); err != nil {
				t.Fatal(err)
			}
			if client, err := remote.Dial("tcp", addr.String()); err == nil {
				client.Close()
				t.Error("a client has connected to the blocked listener")
			}
			allowNewConnections(ln)
			dial(t, addr.AddrPort())
		})
	}
}
