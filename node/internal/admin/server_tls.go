package admin

import (
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"

	"github.com/edgeproxy/edgeproxy/internal/netx"
)

// plainOrTLSListener accepts both TLS and plain connections on one address.
type plainOrTLSListener struct {
	net.Listener
	config *tls.Config
}

// listenPlainOrTLS returns a listener that accepts both TLS and plain connections from ln.
// certificate returns the certificate for a TLS client.
func listenPlainOrTLS(ln net.Listener, certificate func(*tls.ClientHelloInfo) (*tls.Certificate, error)) net.Listener {
	return &plainOrTLSListener{ln, &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"}, GetCertificate: certificate}}
}

// Accept implements net.Listener.
func (l *plainOrTLSListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &plainOrTLSConn{Conn: conn, config: l.config}, nil
}

// plainOrTLSConn is a connection that detects TLS from the first byte that it reads. Therefore the
// server must read before it writes, as HTTP servers do.
type plainOrTLSConn struct {
	net.Conn
	config   *tls.Config
	detected bool
	tlsConn  atomic.Pointer[tls.Conn] // nil: plain connection, or nothing read yet
}

// tlsHandshake is the first byte that a TLS client sends. No HTTP request starts with it.
const tlsHandshake = 22

// Read implements net.Conn.
func (c *plainOrTLSConn) Read(p []byte) (int, error) {
	if c.detected {
		if tlsConn := c.tlsConn.Load(); tlsConn != nil {
			return tlsConn.Read(p)
		}
		return c.Conn.Read(p)
	}
	if len(p) == 0 {
		return 0, nil
	}
	n, err := c.Conn.Read(p)
	if n == 0 {
		return n, err
	}
	c.detected = true
	if p[0] != tlsHandshake {
		return n, err
	}
	tlsConn := tls.Server(&unreadConn{c.Conn, append([]byte{}, p[:n]...)}, c.config)
	c.tlsConn.Store(tlsConn)
	return tlsConn.Read(p)
}

// Write implements net.Conn.
func (c *plainOrTLSConn) Write(p []byte) (int, error) {
	if tlsConn := c.tlsConn.Load(); tlsConn != nil {
		return tlsConn.Write(p)
	}
	return c.Conn.Write(p)
}

// Close implements net.Conn.
func (c *plainOrTLSConn) Close() error {
	if tlsConn := c.tlsConn.Load(); tlsConn != nil {
		return tlsConn.Close()
	}
	return c.Conn.Close()
}

// SetWriteBuffer sets the size of the socket's send buffer, if the connection has one.
func (c *plainOrTLSConn) SetWriteBuffer(bytes int) error {
	if conn, ok := c.Conn.(interface{ SetWriteBuffer(int) error }); ok {
		return conn.SetWriteBuffer(bytes)
	}
	return nil
}

// unreadConn is a connection whose first bytes were already read. It returns them again.
type unreadConn struct {
	net.Conn
	unread []byte
}

// Read implements net.Conn.
func (c *unreadConn) Read(p []byte) (int, error) {
	if len(c.unread) > 0 {
		n := copy(p, c.unread)
		c.unread = c.unread[n:]
		return n, nil
	}
	return c.Conn.Read(p)
}

// isEncrypted reports whether the request came over TLS.
func isEncrypted(r *http.Request) bool {
	conn, ok := r.Context().Value(connKey{}).(*plainOrTLSConn)
	return ok && conn.tlsConn.Load() != nil
}

// warnPlaintextToken logs a warning if the request has sent its token unencrypted from another
// machine. It logs only the first one.
func (s *Server) warnPlaintextToken(r *http.Request) {
	if isEncrypted(r) || netx.IsLoopback(r.RemoteAddr) {
		return
	}
	s.warnPlaintextOnce.Do(func() {
		s.log.Warn().Str("client", r.RemoteAddr).Msg("API token received over unencrypted HTTP: use https:// with a name for which this POP has a certificate, or a private network")
	})
}
