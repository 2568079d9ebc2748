package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/internal/framing"
)

// ErrNoCalls is returned by Call if the peer runs a version before 0.3.
var ErrNoCalls = errors.New("the other POP runs a version before 0.3, which does not support this request")

// errCall means that a connection was for a call, which is answered.
var errCall = errors.New("internal error: a request from another POP was handled as a replication connection")

// callTimeout limits a call after its handshake.
const callTimeout = 15 * time.Second

// Call sends one request to a peer's Config.Called on a connection of its own, and returns the error
// of that function as text. request is called after the handshake, with the identity that the peer has
// proved. Neither side asks Config.Admit.
func (m *Replicator) Call(ctx context.Context, peer Peer, request func(identity.Peer) ([]byte, error)) error {
	r := m.dialForCall(ctx, peer)
	if r.err != nil {
		return r.err
	}
	conn, raw := r.conn, r.conn.NetConn()
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
	id, err := identity.PeerOf(conn.ConnectionState())
	if err != nil {
		return err
	}
	body, err := request(id)
	if err != nil {
		return err
	}
	_ = conn.SetDeadline(time.Now().Add(callTimeout))
	if err := writeCall(conn, body); err != nil {
		return err
	}
	switch k, answer, err := framing.NewReader(conn, framing.MaxByeText+framing.HeaderSize).Next(); {
	case err != nil:
		return err
	case k != framing.KindCall:
		return ErrNoCalls
	case len(answer) > 0:
		return fmt.Errorf("the other POP says: %s", answer)
	}
	return nil
}

// dialForCall connects to a peer on the path of its stream. A detour may fail because its third POP is being
// expelled. Then it tries the other paths, and at last the one that the stream has taken in the meantime.
func (m *Replicator) dialForCall(ctx context.Context, peer Peer) dialResult {
	dial := func() dialResult {
		ctx, cancel := context.WithTimeout(ctx, m.cfg.Handshake)
		defer cancel()
		return m.dialCurrentPath(ctx, peer.Node, peer.Addr)
	}
	via, _ := m.currentPath(peer.Node)
	r := dial()
	if r.err == nil || via == "" {
		return r
	}
	if r = m.dialAnyPath(ctx, peer.Node, peer.Addr); r.err == nil {
		return r
	}
	return dial()
}

// answerCall passes a request to Config.Called and sends the text of its error, which is empty if
// there is none.
func (m *Replicator) answerCall(conn net.Conn, id identity.Peer, request []byte) {
	var answer []byte
	if err := m.cfg.Called(id, request); err != nil {
		answer = []byte(err.Error())
	}
	_ = conn.SetDeadline(time.Now().Add(framing.CloseTimeout))
	_ = writeCall(conn, answer[:min(len(answer), framing.MaxByeText)]) // the caller notices a missing answer
}

func writeCall(conn net.Conn, body []byte) error {
	_, err := conn.Write(appendFrame(nil, framing.KindCall, func(b []byte) []byte { return append(b, body...) }))
	return err
}
