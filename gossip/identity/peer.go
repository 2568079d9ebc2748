package identity

import (
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"reflect"
	"strings"
)

// Peer identifies the POP at the other end of a stream.
type Peer struct {
	Node       string            // node id
	Key        ed25519.PublicKey // the node's own key; a caller can check that it stays the same
	ClusterKey string            // id of the cluster key that both sides used
}

// PeerOf returns the peer of a connection with a configuration of ServerTLS or ClientTLS. The
// handshake has verified the certificate, and PeerOf does not verify it again. It returns an error
// for other connections.
func PeerOf(s tls.ConnectionState) (Peer, error) {
	id, ok := strings.CutPrefix(s.NegotiatedProtocol, protocolPrefix)
	switch {
	case !s.HandshakeComplete:
		return Peer{}, errors.New("cannot identify the other POP: the TLS handshake is not complete")
	case s.Version != tls.VersionTLS13 || !ok || len(s.PeerCertificates) == 0:
		return Peer{}, errors.New("cannot identify the other POP: the connection does not use edgeproxy's TLS protocol")
	}
	cert := s.PeerCertificates[0]
	if cert.Issuer.CommonName != id {
		return Peer{}, errors.New("cannot identify the other POP: its certificate is not signed with the negotiated cluster key")
	}
	node, err := certNodeID(cert)
	if err != nil {
		return Peer{}, fmt.Errorf("cannot identify the other POP: %w", err)
	}
	return Peer{Node: node, Key: cert.PublicKey.(ed25519.PublicKey), ClusterKey: id}, nil
}

// alertNoProtocol is the TLS alert if the server supports none of the client's protocols, which
// here are cluster keys (RFC 7301 §3.2).
const alertNoProtocol = 120

// Explain returns an error that wraps ErrNoCommonKey if err is the alert for that. Otherwise it
// returns err.
func Explain(err error) error {
	var op *net.OpError
	if !errors.As(err, &op) || op.Op != "remote error" || op.Err == nil {
		return err
	}
	// crypto/tls does not export the type of its alerts. Its values are those of RFC 8446.
	if v := reflect.ValueOf(op.Err); v.Kind() != reflect.Uint8 || v.Uint() != alertNoProtocol {
		return err
	}
	return fmt.Errorf("%w (%w)", ErrNoCommonKey, err)
}
