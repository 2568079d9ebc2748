package files

import (
	"net"
	"os"
	"sync"

	"github.com/edgeproxy/edgeproxy/internal/system/exhausted"
)

// ownListener admits only root and the POP's user, as which health checks and links from other POPs connect.
// Another user of the machine would get the files without the logins of routes.
type ownListener struct{ net.Listener }

// Accept returns the next connection that is admitted, and closes those before it.
func (l ownListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if user, err := peerUser(conn); err == nil && (user == 0 || user == os.Geteuid()) {
			return conn, nil
		}
		conn.Close()
	}
}

// guard returns a listener that admits no other user, or ln itself if the system cannot tell the users apart.
func (s *Servers) guard(ln net.Listener) net.Listener {
	if err := peerUserError(); err != nil && !exhausted.Is(err) {
		s.log.Warn().Err(err).Stringer("listen", ln.Addr()).Msg("cannot tell which user connects, so all users of this machine can read the directory")
		return ln
	}
	return ownListener{ln}
}

// peerUserError returns why peerUser fails for a connection of this process to itself, or nil. It tries only once.
var peerUserError = sync.OnceValue(func() error {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	defer ln.Close()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		return err
	}
	defer client.Close()
	conn, err := ln.Accept()
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = peerUser(conn)
	return err
})
