package proxy

import (
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Linux may report one segment to epoll twice. Such an event says nothing about the backend, so the
// relay goes on holding the client's end back.
func TestHoldOutlastsRepeatedEvents(t *testing.T) {
	for _, side := range []string{"client", "backend"} {
		t.Run(side, func(t *testing.T) {
			b := newBackend(t, nil)
			r := start(t, implementations[1].make, setup{targets: b.targets()})
			answerAndEnd := func() (client, server *net.TCPConn) {
				client, server = pair(t, r, b)
				send(t, server, "full")
				expect(t, client, "full")
				closeWrite(t, client)
				return client, server
			}
			_, server := answerAndEnd() // makes the backend a suspect
			expectEOF(t, server)
			server.Close()
			r.expectEnd(t, 1, endClosed)

			begun := time.Now()
			client, server := answerAndEnd()
			<-time.After(refusalTime / 10)
			// Both calls wake epoll and change nothing that the relay depends on.
			var err error
			if side == "client" {
				err = unix.Shutdown(otherEnd(t, client), unix.SHUT_RD)
			} else {
				err = unix.SetsockoptInt(otherEnd(t, server), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 1<<20)
			}
			if err != nil {
				t.Fatal(err)
			}
			expectEOF(t, server)
			if held := time.Since(begun); held < refusalTime/2 {
				t.Errorf("the backend got the client's end after %s, want about %s", held, refusalTime)
			}
		})
	}
}
