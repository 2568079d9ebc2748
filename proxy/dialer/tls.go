package dialer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"golang.org/x/sys/unix"
)

// The values of Target.Protocol for HTTP.
const (
	HTTP1 = "http/1.1"
	HTTP2 = "h2"
)

var (
	errNoTLS   = errors.New("the backend does not speak TLS; give its address without https://, or give its TLS port")
	errNoHTTP2 = errors.New("the backend does not offer HTTP/2; turn that on, or give its service --http in place of --http=h2c")
)

// startTLS makes the handshake. It closes conn if that fails.
func (d *Dialer) startTLS(ctx context.Context, conn Conn, to Target) (Conn, error) {
	below := &belowTLS{Conn: sys.WrapRaw(conn).(Conn)}
	secure := tls.Client(below, d.tlsConfigs.get(to, d.ResumesTLS))
	err := secure.HandshakeContext(ctx)
	if err == nil && to.Protocol == HTTP2 && secure.ConnectionState().NegotiatedProtocol != HTTP2 {
		err = errNoHTTP2
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("TLS handshake: %w", explainHandshake(err, to))
	}
	c := &tlsConn{Conn: secure, below: below}
	if socket, ok := below.Conn.(*sys.RawConn); ok {
		return directTLSConn{c, socket}, nil
	}
	return c, nil
}

// explainHandshake replaces the errors that have a remedy. crypto/tls has no exported type for a received alert.
func explainHandshake(err error, to Target) error {
	switch {
	case errors.As(err, new(tls.RecordHeaderError)):
		return errNoTLS
	case to.Protocol == HTTP2 && strings.HasSuffix(err.Error(), "no application protocol"):
		return errNoHTTP2
	case strings.HasSuffix(err.Error(), "unrecognized name"):
		return fmt.Errorf("the backend does not know the name %.50s; give its name with --tls-name", to.Endpoint.ServerName())
	}
	return err
}

// maxTLSConfigs limits the memory for endpoints that no longer exist.
const maxTLSConfigs = 4096

// tlsConfigs caches the parsed authorities and the last session of each target.
type tlsConfigs struct {
	mu       sync.Mutex
	byTarget map[Target]*tls.Config
}

func (c *tlsConfigs) get(to Target, resumes bool) *tls.Config {
	c.mu.Lock()
	defer c.mu.Unlock()
	if config := c.byTarget[to]; config != nil {
		return config
	}
	if c.byTarget == nil || len(c.byTarget) >= maxTLSConfigs {
		c.byTarget = map[Target]*tls.Config{}
	}
	config := &tls.Config{
		ServerName: to.Endpoint.ServerName(), NextProtos: strings.Fields(to.Protocol),
		InsecureSkipVerify: true, VerifyConnection: newVerifier(to.Endpoint).verify, // it also knows fingerprints
	}
	if resumes {
		config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	}
	c.byTarget[to] = config
	return config
}

// tlsConn is a TLS connection with a backend.
type tlsConn struct {
	*tls.Conn
	below  *belowTLS
	resets atomic.Bool
}

// CloseWrite sends a close_notify, and a FIN for the servers that watch only their socket. Like any other write,
// it waits for a slow backend.
func (c *tlsConn) CloseWrite() error {
	c.below.isHalfClosed.Store(true)
	err := c.Conn.CloseWrite()
	if hasClosed := errors.Is(err, syscall.EPIPE); err != nil && !hasClosed { // otherwise its last data must still be read
		return err
	}
	_ = c.below.CloseWrite() // fails if the backend has closed already, which the next read reports
	return nil
}

func (c *tlsConn) SetLinger(seconds int) error {
	c.resets.Store(seconds == 0)
	return c.below.SetLinger(seconds)
}

// Close sends no close_notify before a reset: cut data must not look complete.
func (c *tlsConn) Close() error {
	if c.resets.Load() || c.below.isHalfClosed.Load() { // tls.Conn would wait for a CloseWrite that blocks
		return c.below.Close()
	}
	return c.Conn.Close()
}

// directTLSConn is a tlsConn with a socket of the kernel below it. It implements SilenceReporter.
type directTLSConn struct {
	*tlsConn
	socket *sys.RawConn
}

func (c directTLSConn) IsSilent() (silent bool) {
	_ = c.socket.WhenReadable(func() error { // fails if the socket is closed
		_, err := c.Read(make([]byte, 1)) // crypto/tls takes EAGAIN for a temporary error, and keeps its state
		silent = err == syscall.EAGAIN
		return nil
	})
	return silent
}

// belowTLS is the connection below a tlsConn. It can ignore the 5 s that crypto/tls allows for a close_notify.
type belowTLS struct {
	Conn
	isHalfClosed atomic.Bool
}

// Read reports a reset whose error a write has taken. crypto/tls would take it for a clean end.
func (c *belowTLS) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == io.EOF && hasHungUp(c.Conn) && !c.isHalfClosed.Load() {
		err = syscall.ECONNRESET
	}
	return n, err
}

// hasHungUp reports whether both directions of a TCP socket have ended, and no error waits to be reported.
func hasHungUp(conn Conn) (hungUp bool) {
	if socket, ok := conn.(*sys.RawConn); ok && runtime.GOOS == "linux" { // macOS reports POLLHUP for a FIN too
		raw, _ := socket.SyscallConn()     // fails only for a nil connection
		_ = raw.Control(func(fd uintptr) { // fails if it is closed
			events := []unix.PollFd{{Fd: int32(fd)}}
			_, err := unix.Poll(events, 0)
			hungUp = err == nil && events[0].Revents == unix.POLLHUP
		})
	}
	return hungUp
}

func (c *belowTLS) SetWriteDeadline(t time.Time) error {
	if c.isHalfClosed.Load() {
		return nil
	}
	return c.Conn.SetWriteDeadline(t)
}

// tlsOnlyConn ends the connection unless its first byte begins a TLS handshake. A POP that has not got the backend's
// new row yet would send plain text through its link.
type tlsOnlyConn struct {
	KernelConn
	begun bool
}

const handshakeRecord = 22

func (c *tlsOnlyConn) Write(b []byte) (int, error) {
	if !c.begun && len(b) > 0 {
		if b[0] != handshakeRecord {
			_ = c.SetReadDeadline(time.Now()) // ends the other direction too
			return 0, errors.New("the other POP sent plain text for a backend with TLS")
		}
		c.begun = true
	}
	return c.KernelConn.Write(b)
}
