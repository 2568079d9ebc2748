package gossip

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops/backoff"
	"github.com/edgeproxy/edgeproxy/internal/loops/sleep"
)

const (
	minAcceptPause = 5 * time.Millisecond // after a failed accept, doubles
	maxAcceptPause = time.Second
)

// Serve accepts streams from peers until ctx or Run ends. Then it closes ln, waits for the streams to
// end and returns nil. It returns an error if ln is closed by something else.
func (m *Replicator) Serve(ctx context.Context, ln net.Listener) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		select {
		case <-ctx.Done():
		case <-m.stopped:
		}
		cancel()
		_ = ln.Close()
	})
	config := m.cfg.Credentials.ServerTLS()
	slots := &handshakeSlots{taken: make(chan struct{}, m.cfg.Handshakes)}
	slots.watchHellos(config)
	wg.Go(func() { m.serveDialBacks(ctx, config, slots) })
	for retry := minAcceptPause; ; {
		conn, err := ln.Accept()
		if err == nil {
			retry = minAcceptPause
			if !slots.acquire(ctx, conn) {
				_ = conn.Close()
				return nil
			}
			wg.Go(func() { m.serveConn(ctx, conn, config, slots) })
			continue
		}
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("cannot accept connections from other POPs: %w", err)
		}
		m.log.Error().Err(err).Msg("cannot accept connections from other POPs, retrying")
		sleep.For(ctx, retry)
		retry = backoff.Next(retry, minAcceptPause, maxAcceptPause)
	}
}

// serveConn serves an incoming connection that has a slot.
func (m *Replicator) serveConn(ctx context.Context, conn net.Conn, config *tls.Config, slots *handshakeSlots) {
	s, err := m.acceptPeer(ctx, conn, config)
	slots.release(conn)
	switch req, forward := err.(*forwardRequest); {
	case forward:
		m.serveForward(ctx, req)
	case err != nil:
		m.logHandshakeError(ctx, conn.RemoteAddr().String(), err)
	case s != nil:
		m.logStreamEnd(s, s.run(ctx))
	}
}

// serveDialBacks dials the connections that peers ask for, and serves them until ctx ends.
func (m *Replicator) serveDialBacks(ctx context.Context, config *tls.Config, slots *handshakeSlots) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case request := <-m.dialBacks:
			wg.Go(func() {
				if conn, err := m.dialBack(ctx, request); err != nil {
					m.log.Debug().Err(err).Str("peer", request.node).Msg("cannot dial another POP that has asked for a connection")
				} else if slots.acquire(ctx, conn) {
					m.serveConn(ctx, conn, config, slots)
				} else {
					_ = conn.Close()
				}
			})
		}
	}
}

// joinCheckName is the name under which "edgeproxy join" tests its secret. It hangs up after the TLS handshake.
const joinCheckName = "join"

// logHandshakeError counts and logs a failed incoming handshake. Any program that can reach the port
// can cause one, so the log is limited.
func (m *Replicator) logHandshakeError(ctx context.Context, addr string, err error) {
	if ctx.Err() != nil || errors.Is(err, errDuplicate) || errors.Is(err, errReplaced) {
		return
	}
	var r *peerError
	node := ""
	if errors.As(err, &r) {
		node = r.node
	}
	if node == joinCheckName && (errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)) {
		return
	}
	m.stats.handshakesRefused.Add(1)
	m.countFrameError(err)
	m.reportConflict(err, node, addr)
	m.rememberRefusal(node, err)
	if m.mayLog(&m.unknownPeers, "refused") {
		m.log.Warn().Err(err).Str("peer", node).Str("addr", addr).Msg("this POP rejected a connection from another POP, or the handshake failed")
	}
}

// peerError is an error about a peer whose identity is proved.
type peerError struct {
	node string
	err  error
}

func (r *peerError) Error() string { return fmt.Sprintf("POP %q: %v", r.node, r.err) }
func (r *peerError) Unwrap() error { return r.err }
