package proxy

import (
	"context"
	"net"
	"net/netip"
)

// Handler serves connections in this process, in the place of a backend. It must be safe for
// concurrent use.
type Handler interface {
	// ServeConn serves a connection and returns when it has ended, or soon after ctx has. The
	// connection's RemoteAddr is the client's address, from the PROXY header if there was one.
	ServeConn(ctx context.Context, conn net.Conn)
	// AdmitsDenied reports whether clients that the access lists or the shared rules deny are
	// served for now. It must not block.
	AdmitsDenied() bool
}

// SetHandler replaces the services of a port by a handler. The limits of the server apply to its
// clients. A trusted proxy may send a PROXY header, but need not. The client must send first.
func (s *Server) SetHandler(p *Port, h Handler) {
	p.routes.Store(&routes{tcp: &service{handler: h}})
}

// admitsDenied reports whether the service serves a client that is denied.
func (v *service) admitsDenied() bool { return v.handler != nil && v.handler.AdmitsDenied() }

// runHandler lets the service's handler serve the connection, and ends it. received holds the bytes
// that were read from the client already.
func (c *session) runHandler(received []byte) {
	c.service.handler.ServeConn(c.listener.cutoff, &handledConn{replayConn{connection: c.client.connection, unread: received}, c.peer})
	c.endReason.Store(uint32(endClosed))
	c.client.Close()
	c.finish()
}

// handledConn is a client's connection as a Handler sees it.
type handledConn struct {
	replayConn
	client netip.AddrPort
}

func (c *handledConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.client) }
