package identity

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
)

// ErrNoCommonKey is returned if the two sides of a handshake have no cluster key in common.
var ErrNoCommonKey = errors.New("the other POP accepts none of this POP's cluster keys: give both POPs the same key (edgeproxy keys list)")

// protocolPrefix and the id of a cluster key are the ALPN protocol (RFC 7301) of a stream that uses
// this key.
const protocolPrefix = "edgeproxy/1 "

// Credentials creates the TLS configurations with which a POP authenticates itself and its peers.
// It is safe for concurrent use.
type Credentials struct {
	id      string
	nodeKey *Node

	current atomic.Pointer[credentialState]
	setMu   sync.Mutex // held during SetKeyring
}

// credentialState is immutable.
type credentialState struct {
	keyring   Keyring
	perKey    []*keyCredentials // in the order of keyring.Live, then the further keys
	protocols []string          // of perKey
}

// keyCredentials is everything derived from one cluster key. It is created once, so that a
// handshake only computes the signature of TLS itself.
type keyCredentials struct {
	*authority
	protocol string
	cert     *tls.Certificate
	server   *tls.Config
}

// NewCredentials returns the credentials of the node with this id. It returns an error if the id is
// invalid or the keyring is empty.
func NewCredentials(id string, node *Node, keyring Keyring) (*Credentials, error) {
	c := &Credentials{id: id, nodeKey: node}
	if err := checkNodeID(id); err != nil {
		return nil, err
	}
	return c, c.SetKeyring(keyring)
}

// Node returns this POP's node id.
func (c *Credentials) Node() string { return c.id }

// Keyring returns the current keyring.
func (c *Credentials) Keyring() Keyring { return c.current.Load().keyring }

// SetKeyring replaces the keyring for all later handshakes. Existing connections stay open. It
// returns an error if the keyring is empty.
func (c *Credentials) SetKeyring(keyring Keyring) error { return c.SetKeys(keyring) }

// SetKeys is SetKeyring with further keys that are accepted but are not part of the keyring. A server
// selects one of them only if the client offers no key of the keyring.
func (c *Credentials) SetKeys(keyring Keyring, further ...Key) error {
	if keyring.Empty() {
		return errors.New("cannot create this POP's certificates: this POP has no cluster key")
	}
	c.setMu.Lock()
	defer c.setMu.Unlock()
	next := &credentialState{keyring: keyring}
	for _, k := range append(keyring.Live(), further...) {
		i := c.current.Load().find(protocolPrefix + k.ID())
		if i == nil {
			var err error
			if i, err = c.issue(k); err != nil {
				return err
			}
		}
		next.perKey = append(next.perKey, i)
		next.protocols = append(next.protocols, i.protocol)
	}
	c.current.Store(next)
	return nil
}

// Accepts reports whether handshakes can use the cluster key with this id.
func (c *Credentials) Accepts(id string) bool { return c.current.Load().find(protocolPrefix+id) != nil }

// issue derives the CA of a cluster key, and this POP's certificate and server configuration.
func (c *Credentials) issue(k Key) (*keyCredentials, error) {
	ca, err := newAuthority(k)
	if err != nil {
		return nil, err
	}
	leaf, err := ca.issue(c.id, c.nodeKey.Public())
	if err != nil {
		return nil, err
	}
	i := &keyCredentials{authority: ca, protocol: protocolPrefix + ca.id}
	i.cert = &tls.Certificate{Certificate: [][]byte{leaf.Raw}, PrivateKey: c.nodeKey.privateKey, Leaf: leaf}
	i.server = baseConfig()
	i.server.NextProtos = []string{i.protocol}
	i.server.Certificates = []tls.Certificate{*i.cert}
	i.server.ClientAuth = tls.RequireAndVerifyClientCert
	i.server.ClientCAs = ca.roots
	i.server.VerifyConnection = func(s tls.ConnectionState) error {
		return i.check(s, x509.ExtKeyUsageClientAuth, "")
	}
	return i, nil
}

// find returns the credentials for an ALPN protocol, or nil if its key is not accepted.
func (s *credentialState) find(protocol string) *keyCredentials {
	if s == nil {
		return nil
	}
	if i := slices.Index(s.protocols, protocol); i >= 0 {
		return s.perKey[i]
	}
	return nil
}

func baseConfig() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS13, Time: fixedTime, SessionTicketsDisabled: true}
}

// ServerTLS returns a configuration that accepts members of the mesh. It can be used for all
// connections, also after SetKeyring.
//
// The server selects the first of its keys that the client offers. Both sides then use their
// certificates under this key. If there is no such key, the handshake fails with an alert and the
// server sends no certificate.
func (c *Credentials) ServerTLS() *tls.Config {
	config := baseConfig()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if len(hello.SupportedProtos) == 0 { // crypto/tls accepts a client without protocols
			return nil, ErrNoCommonKey
		}
		state := c.current.Load()
		for _, i := range state.perKey {
			if slices.Contains(hello.SupportedProtos, i.protocol) {
				return i.server, nil
			}
		}
		// No client offers this protocol, so the negotiation fails with the alert that Explain
		// knows.
		noProtocol := baseConfig()
		noProtocol.NextProtos = []string{protocolPrefix}
		return noProtocol, nil
	}
	// Not used, as GetConfigForClient always returns a configuration. If that changes, this rejects
	// all.
	config.ClientAuth = tls.RequireAndVerifyClientCert
	config.ClientCAs = x509.NewCertPool()
	return config
}

// ClientTLS returns a configuration to dial the node with this id, or any node if it is "". If
// another node answers, the handshake returns a WrongNodeError. The configuration offers the keys
// that are accepted now, so create one for each dial.
func (c *Credentials) ClientTLS(wantNode string) *tls.Config {
	state := c.current.Load()
	config := baseConfig()
	config.NextProtos = slices.Clone(state.protocols)
	// Node ids are not host names, so VerifyConnection does all checks.
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(s tls.ConnectionState) error {
		i := state.find(s.NegotiatedProtocol)
		if i == nil {
			return ErrNoCommonKey
		}
		return i.check(s, x509.ExtKeyUsageServerAuth, wantNode)
	}
	// TLS calls this only after VerifyConnection.
	config.GetClientCertificate = func(r *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		for _, i := range state.perKey {
			for _, subject := range r.AcceptableCAs {
				if bytes.Equal(subject, i.authority.cert.RawSubject) {
					return i.cert, nil
				}
			}
		}
		return nil, ErrNoCommonKey
	}
	return config
}

// check verifies the certificate of the peer: the CA must have signed it directly, whatever other
// certificates the peer sent. If wantNode is not "", the certificate must be for that node.
func (i *keyCredentials) check(s tls.ConnectionState, usage x509.ExtKeyUsage, wantNode string) error {
	if s.NegotiatedProtocol != i.protocol || len(s.PeerCertificates) == 0 {
		return ErrNoCommonKey
	}
	node, err := i.verify(s.PeerCertificates[0], usage)
	if err != nil {
		return err
	}
	if wantNode != "" && node != wantNode {
		return &WrongNodeError{Want: wantNode, Got: node}
	}
	return nil
}

// WrongNodeError is returned if another node answers than the one that was dialled.
type WrongNodeError struct{ Want, Got string }

// Error returns a text with both node ids.
func (e *WrongNodeError) Error() string {
	return fmt.Sprintf("dialled POP %q, but POP %q answered", e.Want, e.Got)
}
