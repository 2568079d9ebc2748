package transport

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

// OpenLink opens a connection to a peer. The peer's Config.ServeLink gets the other end. Both sides
// prove their identity, as for a stream of records. It returns an error if the peer
// cannot be reached or accepts no links.
func (t *Transport) OpenLink(ctx context.Context, node, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.Handshake)
	defer cancel()
	r := t.dialCurrentPath(ctx, node, addr)
	if r.err != nil {
		return nil, r.err
	}
	if err := t.askForLink(ctx, r.conn); err != nil {
		_ = r.conn.NetConn().Close()
		return nil, identity.Explain(err)
	}
	return r.conn, nil
}

// askForLink does the handshake for a link. It returns an error if either side rejects the other.
func (t *Transport) askForLink(ctx context.Context, conn *tls.Conn) error {
	id, err := identity.PeerOf(conn.ConnectionState())
	if err != nil {
		return err
	}
	if err := t.admitLink(conn, id); err != nil {
		return err
	}
	deadline, _ := ctx.Deadline()
	_ = conn.SetDeadline(deadline)
	if err := framing.Write(conn, framing.KindLink, nil); err != nil {
		return err
	}
	var answer [framing.HeaderSize]byte // not more: what follows belongs to the link
	if _, err := io.ReadFull(conn, answer[:]); err != nil {
		return err
	}
	if framing.Kind(answer[4]) != framing.KindLink {
		k, body, err := framing.NewReader(io.MultiReader(bytes.NewReader(answer[:]), conn), t.cfg.MaxFrame).Next()
		if err == nil {
			err = framing.Unexpected(k, body)
		}
		return fmt.Errorf("the other POP does not accept links: %w", err)
	}
	return conn.SetDeadline(time.Time{})
}

// admitLink returns an error if the peer is rejected, for example because its key has changed.
func (t *Transport) admitLink(conn *tls.Conn, id identity.Peer) error {
	t.trackLink(conn, id) // first, so that either Admit or a concurrent Disconnect stops it
	return t.owner.Admit(id)
}

// acceptLink answers the peer and passes the connection to Config.ServeLink.
func (t *Transport) acceptLink(conn *tls.Conn, id identity.Peer) error {
	if t.cfg.ServeLink == nil {
		return errors.New("link refused: the POP that received the request does not accept links")
	}
	if err := t.admitLink(conn, id); err != nil {
		return err
	}
	if err := framing.Write(conn, framing.KindLink, nil); err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	t.cfg.ServeLink(id.Node, conn)
	return nil
}
