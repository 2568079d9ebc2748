package gossip

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/internal/framing"
)

// A POP behind NAT cannot be dialed, but it keeps a stream to each peer. A peer that needs a connection sends
// a token on that stream. The POP dials the peer and returns the token in a frame of framing.KindDialBack. Then both
// leave that TLS session, and use the socket as if the peer had dialed it.

const (
	dialBackKey      = "dial-back " // begins the key of a direct message; the token follows
	dialBackInterval = 50 * time.Millisecond
	maxDialBacks     = 256 // requests that wait for Serve
)

// errDialBack means that a connection belongs to a call of connect.
var errDialBack = errors.New("internal error: a connection that another POP has dialed on request was handled as a replication connection")

// dialBackRequest is a peer's request for a connection.
type dialBackRequest struct{ node, token string }

// connect returns a connection to a peer, before its TLS handshake. If the dial takes long or is known to
// fail, it also asks the peer to dial.
func (m *Replicator) connect(ctx context.Context, node, addr string) (net.Conn, error) {
	m.mu.Lock()
	p := cmp.Or(m.peers[node], &m.unknownPeers)
	dialsBack, undialable, behindNAT := p.dialsBack, p.nat.undialable, p.behindNAT
	m.mu.Unlock()
	switch {
	case !dialsBack:
		return m.dialTCP(ctx, node, addr)
	case undialable: // its address may lead to another machine here
		return m.awaitDialBack(ctx, node)
	}
	ctx, cancel := context.WithCancel(ctx) // by the first connection
	defer cancel()
	dialedBack := make(chan net.Conn, 1)
	headStart := time.AfterFunc(directHeadStart, func() {
		conn, _ := m.awaitDialBack(ctx, node) // the error of the dial says more
		dialedBack <- conn
		cancel()
	})
	conn, err := m.dialTCP(ctx, node, addr)
	if (err == nil || !behindNAT) && headStart.Stop() {
		return conn, err
	}
	if err == nil {
		cancel()
	}
	if other := <-dialedBack; other != nil && err != nil {
		return other, nil
	} else if other != nil {
		_ = other.Close()
	}
	return conn, err
}

// awaitDialBack asks a peer to dial this POP, and returns that connection. It waits for a direct stream if
// there is none, and asks again if the stream is replaced.
func (m *Replicator) awaitDialBack(ctx context.Context, node string) (net.Conn, error) {
	request, arrived := dialBackRequest{node, rand.Text()}, make(chan net.Conn, 1)
	m.mu.Lock()
	m.awaited[request] = arrived
	m.mu.Unlock()
	for asked := (*stream)(nil); ctx.Err() == nil; {
		if s := m.directStream(node); s != nil && s != asked {
			asked = s
			m.SendNote(node, DirectMessage{Key: dialBackKey + request.token})
		}
		select {
		case conn := <-arrived:
			return conn, nil
		case <-time.After(dialBackInterval):
		case <-ctx.Done():
		}
	}
	if m.takeAwaited(request) == nil { // it is arriving in this moment
		return <-arrived, nil
	}
	return nil, fmt.Errorf("POP %s accepts no connections, as behind NAT, and has not dialed this POP: %w", node, ctx.Err())
}

// directStream returns the peer's stream, or nil if it has none or that takes a detour.
func (m *Replicator) directStream(node string) *stream {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.peers[node]; p != nil && p.stream != nil && p.stream.via == "" {
		return p.stream
	}
	return nil
}

// takeAwaited ends the wait for a request, and returns its channel. It returns nil if nothing waits.
func (m *Replicator) takeAwaited(request dialBackRequest) chan<- net.Conn {
	m.mu.Lock()
	defer m.mu.Unlock()
	arrived := m.awaited[request]
	delete(m.awaited, request)
	return arrived
}

// acceptDialBack passes a socket to awaitDialBack, or closes it if that has returned.
func (m *Replicator) acceptDialBack(request dialBackRequest, raw net.Conn) {
	_ = raw.SetDeadline(time.Time{}) // if it fails, so does the next handshake
	if arrived := m.takeAwaited(request); arrived != nil {
		arrived <- raw
	} else {
		_ = raw.Close()
	}
}

// dialBack dials the peer that has asked for it, at its address in the membership. The caller serves the
// result as an incoming connection.
func (m *Replicator) dialBack(ctx context.Context, request dialBackRequest) (net.Conn, error) {
	defer m.countForwards(request.node, -1)
	if m.countForwards(request.node, 1) > maxForwards {
		return nil, fmt.Errorf("the other POP has reached its limit of %d requested connections", maxForwards)
	}
	addr, err := m.memberAddr(request.node)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Handshake)
	defer cancel()
	r := m.dialPath(ctx, request.node, addr, "")
	if r.err != nil {
		return nil, r.err
	}
	if _, err := r.conn.Write(appendFrame(nil, framing.KindDialBack, func(b []byte) []byte { return append(b, request.token...) })); err != nil {
		_ = r.conn.NetConn().Close()
		return nil, err
	}
	return r.conn.NetConn(), nil
}
