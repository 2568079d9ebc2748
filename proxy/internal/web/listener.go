package web

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

// Port is an address at which clients connect.
type Port interface {
	// Find returns what serves a host at this moment. host is in lower case, and "" for an IP address.
	Find(host string) Target
	// Rested returns a channel that is closed when the port has stopped listening.
	Rested() <-chan struct{}
}

// Target is what serves a host at a port.
type Target struct {
	Site  *Site // nil if no service that speaks HTTP has the host
	Taken bool  // a service that does not speak HTTP has the host
	// Redirect is set at the port for plain HTTP. It answers certificate authorities, and the
	// requests that no site serves without TLS.
	Redirect http.Handler
}

// Listener serves the connections of one port. When the port stops listening, as in an upgrade, it sheds
// its clients: each answer closes its connection, and idle ones are closed after shedTime.
type Listener struct {
	server   *Server
	port     Port
	http     *http.Server
	shedding atomic.Bool
}

// NewListener returns the listener of a port. It has a goroutine until the port stops listening.
func (s *Server) NewListener(port Port) *Listener {
	l := &Listener{server: s, port: port}
	l.http = &http.Server{
		Handler:                      http.HandlerFunc(serveRequest),
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            headerTimeout,
		IdleTimeout:                  clientIdle,
		MaxHeaderBytes:               maxParsedHeader,
		Protocols:                    new(http.Protocols),
		HTTP2: &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReadFrameSize: 64 << 10,
			MaxReceiveBufferPerStream: streamWindow, MaxReceiveBufferPerConnection: 2 * streamWindow},
		BaseContext: func(ln net.Listener) context.Context { return ln.(*oneConnListener).ctx },
		ConnState:   onConnState,
		ErrorLog:    log.New(errorLog{s.sampledLog}, "", 0),
	}
	l.http.Protocols.SetHTTP1(true)
	l.http.Protocols.SetHTTP2(true)
	l.http.Protocols.SetUnencryptedHTTP2(true)
	go l.shed()
	return l
}

// shed waits until the port has stopped listening. It does not call Shutdown at once, because that would
// close connections on which a request is on its way.
func (l *Listener) shed() {
	<-l.port.Rested()
	l.shedding.Store(true)
	time.AfterFunc(shedTime, func() {
		ended, end := context.WithCancel(context.Background())
		end()
		_ = l.http.Shutdown(ended) // does not wait: the proxy does, with its own deadline
	})
}

// errorLog passes the messages of net/http on. All but a panic are about a client's mistake.
type errorLog struct{ log zerolog.Logger }

func (l errorLog) Write(b []byte) (int, error) {
	level := zerolog.DebugLevel
	text := strings.TrimSpace(string(b))
	if strings.Contains(text, "panic serving") {
		level = zerolog.ErrorLevel
	}
	l.log.WithLevel(level).Str("error", text).Msg("HTTP connection failed")
	return len(b), nil
}

// oneConnListener is a listener with one connection, because http.Server takes nothing else.
type oneConnListener struct {
	ctx      context.Context
	conn     net.Conn
	accepted bool
}

func (l *oneConnListener) Accept() (net.Conn, error) {
	if l.accepted {
		return nil, net.ErrClosed
	}
	l.accepted = true
	return l.conn, nil
}

func (l *oneConnListener) Addr() net.Addr { return l.conn.LocalAddr() }
func (l *oneConnListener) Close() error   { return nil }

// http1Conn answers 408 if it is closed in the middle of a request's header. net/http would send nothing.
type http1Conn struct {
	net.Conn
	state atomic.Int32
}

// The states of an http1Conn.
const (
	betweenRequests int32 = iota
	inHeader
	answering
)

func onConnState(conn net.Conn, state http.ConnState) {
	if c, ok := conn.(*http1Conn); ok && state == http.StateIdle {
		c.state.Store(betweenRequests)
	}
}

func (c *http1Conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 {
		c.state.CompareAndSwap(betweenRequests, inHeader)
	}
	return n, err
}

func (c *http1Conn) Write(b []byte) (int, error) {
	c.state.Store(answering)
	return c.Conn.Write(b)
}

func (c *http1Conn) CloseWrite() error { return closeWrite(c.Conn) }

// reset closes the socket with a reset, and without the close_notify of TLS.
func (c *http1Conn) reset() {
	conn := c.Conn
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	if socket, ok := conn.(interface{ SetLinger(int) error }); ok {
		_ = socket.SetLinger(0) // fails only if it is closed
	}
	conn.Close()
}

func (c *http1Conn) Close() error {
	if c.state.Swap(answering) == inHeader {
		_ = c.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = io.WriteString(c.Conn, "HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
	}
	return c.Conn.Close()
}
