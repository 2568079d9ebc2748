package web

import (
	"context"
	"log"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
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
	shedding atomic.Bool

	mu   sync.Mutex
	http *http.Server // for new connections; nil before the first
}

// NewListener returns the listener of a port.
func (s *Server) NewListener(port Port) *Listener { return &Listener{server: s, port: port} }

// httpServer returns the server for a new connection. A running http.Server cannot be changed, so another idle time
// takes a new one. Each has a goroutine until the port stops listening.
func (l *Listener) httpServer(idle time.Duration) *http.Server {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.http != nil && l.http.IdleTimeout == idle {
		return l.http
	}
	l.http = &http.Server{
		Handler:                      http.HandlerFunc(serveRequest),
		DisableGeneralOptionsHandler: true,
		ReadHeaderTimeout:            headerTimeout,
		IdleTimeout:                  idle,
		MaxHeaderBytes:               maxParsedHeader,
		MaxHeaderValueCount:          httpmsg.MaxHeaderBytes, // only the size is limited
		Protocols:                    new(http.Protocols),
		HTTP2: &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReadFrameSize: 64 << 10,
			MaxReceiveBufferPerStream: streamWindow, MaxReceiveBufferPerConnection: connectionWindow},
		BaseContext: func(ln net.Listener) context.Context { return ln.(*oneConnListener).ctx },
		ConnState:   onConnState,
		ErrorLog:    log.New(errorLog{l.server.sampledLog}, "", 0),
	}
	l.http.Protocols.SetHTTP1(true)
	l.http.Protocols.SetHTTP2(true)
	l.http.Protocols.SetUnencryptedHTTP2(true)
	go l.shed(l.http)
	return l.http
}

// shed waits until the port has stopped listening. It does not call Shutdown at once, because that would
// close connections on which a request is on its way.
func (l *Listener) shed(server *http.Server) {
	<-l.port.Rested()
	l.shedding.Store(true)
	time.AfterFunc(shedTime, func() {
		ended, end := context.WithCancel(context.Background())
		end()
		_ = server.Shutdown(ended) // does not wait: the proxy does, with its own deadline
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
