package nameserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"golang.org/x/sync/errgroup"
)

// forwardGrace is the time for which forwarded queries may continue after the server has
// stopped.
const forwardGrace = time.Second

// Serve answers queries on all sockets until ctx ends, and then closes the sockets. Queries
// that arrived before are still answered.
func (s *Server) Serve(ctx context.Context, packets []net.PacketConn, listeners ...net.Listener) error {
	defer func() {
		for _, c := range packets {
			_ = c.Close()
		}
		for _, ln := range listeners {
			_ = ln.Close()
		}
	}()
	// Forwarded queries may continue after ctx has ended, but not after forwardCtx.
	forwardCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var forwarding sync.WaitGroup
	defer forwarding.Wait()
	g, ctx := errgroup.WithContext(ctx)
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(forwardGrace, cancel) })
	defer stop()
	for _, c := range packets {
		u, err := newUDPServer(s, c, forwardCtx, &forwarding)
		if err != nil {
			return fmt.Errorf("cannot serve DNS on %s: %w", c.LocalAddr(), err)
		}
		g.Go(func() error { return u.serve(ctx) })
	}
	for _, ln := range listeners {
		t := &tcpServer{Server: s, ln: ln, forwardCtx: forwardCtx, forwarding: &forwarding, conns: map[*tcpConn]struct{}{}}
		g.Go(func() error { return t.serve(ctx) })
	}
	return g.Wait()
}

// pauseAfterError waits a moment after a socket error that may be temporary, such as too many open files.
func pauseAfterError(ctx context.Context) {
	loops.Sleep(ctx, 50*time.Millisecond)
}

// isClosed reports whether an error means that the socket is closed or the server stops.
func isClosed(ctx context.Context, err error) bool {
	return ctx.Err() != nil || errors.Is(err, net.ErrClosed)
}
