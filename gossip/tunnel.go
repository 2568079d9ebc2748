package gossip

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/internal/framing"
)

// errTunnel means that a connection belongs to Config.Tunnel and not to a stream of records.
var errTunnel = errors.New("expected a replication connection, but the other POP opened a link for client traffic")

// OpenTunnel opens a connection to a peer. The peer's Config.Tunnel gets the other end. Both sides
// prove their identity, as for a stream of records. It returns an error if the peer is unknown,
// cannot be reached, or accepts no tunnels.
func (m *Replicator) OpenTunnel(ctx context.Context, node string) (net.Conn, error) {
	m.mu.Lock()
	addr := ""
	if p := m.peers[node]; p != nil {
		addr = p.addr
		m.requestStreamLocked(p, time.Now()) // above Config.FanoutLimit, so that the stream finds the path
	}
	m.mu.Unlock()
	if addr == "" {
		return nil, fmt.Errorf("POP %s is not in the mesh, or this POP cannot reach it", node)
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Handshake)
	defer cancel()
	r := m.dialCurrentPath(ctx, node, addr)
	if r.err != nil {
		return nil, r.err
	}
	if err := m.askForTunnel(ctx, r.conn); err != nil {
		_ = r.conn.NetConn().Close()
		return nil, identity.Explain(err)
	}
	return r.conn, nil
}

// askForTunnel does the handshake for a tunnel. It returns an error if either side rejects the other.
func (m *Replicator) askForTunnel(ctx context.Context, conn *tls.Conn) error {
	id, err := identity.PeerOf(conn.ConnectionState())
	if err != nil {
		return err
	}
	if err := m.admitTunnel(conn, id); err != nil {
		return err
	}
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	if _, err := conn.Write(appendFrame(nil, framing.KindTunnel, nil)); err != nil {
		return err
	}
	var answer [framing.HeaderSize]byte // not more: what follows belongs to the tunnel
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		return err
	}
	if kind(answer[4]) != framing.KindTunnel {
		_, err := readHello(framing.NewReader(io.MultiReader(bytes.NewReader(answer[:]), conn), m.cfg.MaxFrame))
		return fmt.Errorf("the other POP does not accept links, its version may be too old: %w", err)
	}
	return conn.SetDeadline(time.Time{})
}

// admitTunnel returns an error if the peer is rejected, for example because its key has changed.
func (m *Replicator) admitTunnel(conn *tls.Conn, id identity.Peer) error {
	m.trackTunnel(conn, id) // first, so that either admit or a concurrent Disconnect stops it
	return m.admit(Hello{Node: id.Node, Key: id.Key, ClusterKey: id.ClusterKey})
}

// acceptTunnel answers the peer and passes the connection to Config.Tunnel.
func (m *Replicator) acceptTunnel(conn *tls.Conn, id identity.Peer) error {
	if m.cfg.Tunnel == nil {
		return errors.New("link refused: the POP that received the request does not accept links")
	}
	if err := m.admitTunnel(conn, id); err != nil {
		return err
	}
	if _, err := conn.Write(appendFrame(nil, framing.KindTunnel, nil)); err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	m.cfg.Tunnel(id.Node, conn)
	return nil
}
