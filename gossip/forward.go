package gossip

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/internal/framing"
	"github.com/edgeproxy/edgeproxy/internal/system/sockopt"
)

// A detour begins as a TLS connection to the third POP with one frame of framing.KindForward in each
// direction. Then both sides leave that TLS session, and the third POP copies the bytes of the socket
// to and from the target. The two ends do their own TLS handshake, so it sees only ciphertext. It
// takes no detour to the target, so there are no loops.

const (
	maxForwards = 128      // connections that this POP forwards for one peer at a time
	maxUnsent   = 32 << 10 // bytes that wait in a socket of a detour

	// dialBackSuffix follows the target's name if the third POP may ask it to dial. No name has a slash.
	dialBackSuffix = "/dial-back"
)

// requestForward returns a connection to the POP third, whose socket now leads to the POP target.
func (m *Replicator) requestForward(ctx context.Context, third, target string, dialBack bool) (*tls.Conn, error) {
	addr, err := m.memberAddr(third)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	if p := m.peers[third]; dialBack && p != nil && p.dialsBack {
		target += dialBackSuffix
	}
	m.mu.Unlock()
	r := m.connectPath(ctx, third, addr, "")
	if r.err != nil {
		return nil, r.err
	}
	raw := r.conn.NetConn()
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	err = m.askForForward(r.conn, target)
	if !stop() {
		return nil, ctx.Err()
	}
	if err != nil {
		_ = raw.Close()
		return nil, err
	}
	return r.conn, nil
}

func (m *Replicator) askForForward(conn *tls.Conn, target string) error {
	id, err := identity.PeerOf(conn.ConnectionState())
	if err != nil {
		return err
	}
	if err := m.admitTunnel(conn, id); err != nil {
		return err
	}
	if _, err := conn.Write(appendFrame(nil, framing.KindForward, func(b []byte) []byte { return append(b, target...) })); err != nil {
		return err
	}
	k, body, err := framing.NewReader(conn, 2*framing.MaxByeText).Next()
	if err != nil || k == framing.KindForward {
		return err
	}
	_, err = decodeFirstFrame(k, body)
	return fmt.Errorf("the detour through a third POP was rejected: %v", err) // not wrapped: it is not the target that refuses this POP
}

// memberAddr returns the sync address of a POP that SetPeers has listed.
func (m *Replicator) memberAddr(node string) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if p := m.peers[node]; p != nil && p.listed && p.addr != "" {
		return p.addr, nil
	}
	return "", fmt.Errorf("POP %.64q is not in the mesh", node)
}

// forwardRequest is the result of a handshake in which the peer asks this POP to be the third one.
type forwardRequest struct {
	conn   *tls.Conn
	from   identity.Peer
	target string // name of a POP, never an address
}

func (*forwardRequest) Error() string {
	return "the connection is a detour to another POP, so this POP only forwards it"
}

// serveForward serves a request until both ends have closed or ctx ends, and closes its connection.
func (m *Replicator) serveForward(ctx context.Context, req *forwardRequest) {
	near := req.conn.NetConn()
	defer near.Close()
	defer runtime.KeepAlive(req.conn) // for Disconnect, see trackTunnel
	defer m.countForwards(req.from.Node, -1)
	if m.countForwards(req.from.Node, 1) > maxForwards {
		framing.SendBye(req.conn, fmt.Errorf("detour refused: the POP that asks for the detour has reached its limit of %d forwarded connections", maxForwards))
		return
	}
	far, err := m.dialForwardTarget(ctx, req)
	if err != nil {
		framing.SendBye(req.conn, err)
		return
	}
	defer far.Close()
	defer context.AfterFunc(ctx, func() { _, _ = near.Close(), far.Close() })()
	for _, conn := range []net.Conn{near, far} { // as the two ends do for a link
		sockopt.PreferBBR(conn)
		sockopt.LimitUnsent(conn, maxUnsent)
	}
	_ = near.SetDeadline(time.Time{}) // if it fails, so does the write
	if _, err := req.conn.Write(appendFrame(nil, framing.KindForward, nil)); err != nil {
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() { copyUntilClosed(far, near) })
	copyUntilClosed(near, far)
	wg.Wait()
}

// dialForwardTarget connects to the target of a request if both ends are members of the mesh.
func (m *Replicator) dialForwardTarget(ctx context.Context, req *forwardRequest) (net.Conn, error) {
	if err := m.admitTunnel(req.conn, req.from); err != nil {
		return nil, err
	}
	_, fromErr := m.memberAddr(req.from.Node)
	target, dialBack := strings.CutSuffix(req.target, dialBackSuffix)
	addr, targetErr := m.memberAddr(target)
	if err := errors.Join(fromErr, targetErr); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Handshake)
	defer cancel()
	if dialBack {
		return m.connect(ctx, target, addr)
	}
	return m.dialTCP(ctx, target, addr)
}

// countForwards adds delta to the number of connections that are forwarded for a peer, and returns the sum.
func (m *Replicator) countForwards(node string, delta int) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.forwards[node] += delta; m.forwards[node] == 0 {
		delete(m.forwards, node)
	}
	return m.forwards[node]
}

// copyUntilClosed copies one direction of a detour and passes on its end. An error ends both directions.
func copyUntilClosed(to, from net.Conn) {
	_, err := io.Copy(to, from)
	if half, ok := to.(interface{ CloseWrite() error }); err != nil || !ok || half.CloseWrite() != nil {
		_, _ = to.Close(), from.Close()
	}
}
