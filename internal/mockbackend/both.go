package mockbackend

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"strings"
	"time"
)

const (
	greetingDelay = time.Second      // silent clients get the greeting after this time; HTTP clients send a request at once
	methodTimeout = 10 * time.Second // time from the first byte of a request to the end of its method
)

// Both answers HTTP requests like HTTP, and all other connections like TCP. It recognizes HTTP by
// the first bytes from the client. A client that sends nothing gets the greeting of TCP after a
// second.
type Both struct{ backend }

// NewBoth returns a backend for HTTP and lines of text. It starts nothing.
func NewBoth(cfg Config) (*Both, error) {
	b := new(Both)
	if err := b.init(cfg); err != nil {
		return nil, err
	}
	return b, nil
}

// Serve is like TCP.Serve.
func (b *Both) Serve(ctx context.Context, ln net.Listener) error {
	return (*TCP)(b).serve(ctx, ln, b.serveConn)
}

func (b *Both) serveConn(c net.Conn) {
	conn := peekedConn{c, bufio.NewReader(c)}
	if conn.startsWithMethod() {
		(*HTTP)(b).serveConn(conn)
	} else {
		(*TCP)(b).serveConn(conn)
	}
}

// peekedConn is a connection whose first bytes can be read twice.
type peekedConn struct {
	net.Conn
	reader *bufio.Reader
}

func (c peekedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// CloseWrite closes the writing side. net/http needs it to end a connection without a reset. A
// reset could destroy the answer if the client still sends.
func (c peekedConn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// startsWithMethod reports whether the client sends the method of an HTTP request first. It reads
// only as many bytes as it needs to know.
func (c peekedConn) startsWithMethod() bool {
	defer c.SetReadDeadline(time.Time{})
	_ = c.SetReadDeadline(time.Now().Add(greetingDelay)) // if this fails, reading fails too
	for n := 1; ; n++ {
		start, err := c.reader.Peek(n)
		if err != nil || !isMethodPrefix(string(start)) {
			return false
		}
		if start[n-1] == ' ' {
			return true
		}
		if n == 1 {
			_ = c.SetReadDeadline(time.Now().Add(methodTimeout))
		}
	}
}

// isMethodPrefix reports whether prefix is the start of a method with the space after it.
func isMethodPrefix(prefix string) bool {
	for _, method := range []string{
		http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch,
		http.MethodDelete, http.MethodOptions, http.MethodConnect, http.MethodTrace,
	} {
		if strings.HasPrefix(method+" ", prefix) {
			return true
		}
	}
	return false
}

// serveConn answers the requests of one connection until that is closed.
func (b *HTTP) serveConn(c net.Conn) {
	listener := &singleConnListener{conn: c, closed: make(chan struct{})}
	srv := &http.Server{
		Handler:           b.handler(),
		ReadHeaderTimeout: readHeaderTimeout,
		ConnState: func(_ net.Conn, state http.ConnState) {
			if state == http.StateClosed {
				close(listener.closed)
			}
		},
	}
	_ = srv.Serve(listener) // returns net.ErrClosed when the connection is closed
}

// singleConnListener is a listener that returns one connection. Its next Accept waits until that
// connection is closed, and then returns net.ErrClosed.
type singleConnListener struct {
	conn   net.Conn // nil after it was accepted
	closed chan struct{}
}

func (l *singleConnListener) Accept() (net.Conn, error) {
	if c := l.conn; c != nil {
		l.conn = nil
		return c, nil
	}
	<-l.closed
	return nil, net.ErrClosed
}

func (l *singleConnListener) Addr() net.Addr { return &net.TCPAddr{} }
func (l *singleConnListener) Close() error   { return nil }
