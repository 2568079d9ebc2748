package certificates

import (
	"context"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// Limits for a request at port 80.
const (
	httpTimeout    = 10 * time.Second // for reading it, and for writing the response
	maxHeaderBytes = 16 << 10
)

// HTTPServer answers plain HTTP at port 80, one request for each connection. Package listeners opens
// the port, and the proxy accepts its connections. It implements listeners.HTTPServer.
type HTTPServer struct {
	router    *route.Router
	server    *http.Server
	listening atomic.Bool
}

// NewHTTPServer returns a server that gets its handler from LoadOrdered.
func NewHTTPServer(router *route.Router) *HTTPServer {
	server := &http.Server{ReadTimeout: httpTimeout, WriteTimeout: httpTimeout, MaxHeaderBytes: maxHeaderBytes}
	server.SetKeepAlivesEnabled(false)
	return &HTTPServer{router: router, server: server}
}

// Listening reports whether the port is open.
func (h *HTTPServer) Listening() bool { return h.listening.Load() }

// SetListening implements listeners.HTTPServer.
func (h *HTTPServer) SetListening(open bool) { h.listening.Store(open) }

// AdmitsDenied implements proxy.Handler. It reports whether an authority is checking a name: its
// addresses are unknown, so an allow list would prevent every renewal.
func (h *HTTPServer) AdmitsDenied() bool {
	return slices.ContainsFunc(h.router.Snapshot().Certs, func(c mesh.Cert) bool { return len(c.Challenges) > 0 })
}

// ServeConn implements proxy.Handler.
func (h *HTTPServer) ServeConn(ctx context.Context, conn net.Conn) {
	served, done := context.WithCancel(ctx)
	defer done()
	_ = h.server.Serve(&oneConnListener{conn: notifyingConn{conn, done}}) // returns at its second Accept
	<-served.Done()
}

// oneConnListener is a listener with one connection, because http.Server takes nothing else.
type oneConnListener struct {
	conn     net.Conn
	accepted sync.Once
}

func (l *oneConnListener) Accept() (conn net.Conn, err error) {
	err = net.ErrClosed
	l.accepted.Do(func() { conn, err = l.conn, nil })
	return conn, err
}

func (l *oneConnListener) Addr() net.Addr { return l.conn.LocalAddr() }
func (l *oneConnListener) Close() error   { return nil }

// notifyingConn is a connection that calls onClose when it is closed.
type notifyingConn struct {
	net.Conn
	onClose func()
}

func (c notifyingConn) Close() error {
	defer c.onClose()
	return c.Conn.Close()
}
