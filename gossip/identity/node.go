package identity

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// Node is the private key of one POP, which never changes. Its public key is in all certificates of
// the POP, so peers recognize the POP after a change of the cluster key.
type Node struct{ privateKey ed25519.PrivateKey }

// Public returns the public key. Peers get it as Peer.Key.
func (n *Node) Public() ed25519.PublicKey { return n.privateKey.Public().(ed25519.PublicKey) }

// String returns the public key in hex.
func (n *Node) String() string { return fmt.Sprintf("%x", n.Public()) }

// Format prints the public key for every verb.
func (n *Node) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "%x", []byte(n.Public())) }

const (
	pemType    = "PRIVATE KEY" // PKCS#8, RFC 5958
	nodeRemedy = "restore the file from a backup, or remove it: this POP then gets a new identity key, and the other POPs must forget its old key"
)

// LoadNode reads the node's key from a PKCS#8 PEM file that only its owner can access. If the file
// does not exist it creates the key and the file, and returns true. If the file is invalid it
// returns an error that says what to do. It never replaces an existing key.
func LoadNode(path string) (n *Node, created bool, err error) {
	body, err := readSecretFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		n, err = createNode(path)
		return n, err == nil, err
	}
	if err != nil {
		return nil, false, fmt.Errorf("cannot load this POP's identity key: %w", err)
	}
	if n, err = parseNode(body); err != nil {
		return nil, false, fmt.Errorf("cannot load this POP's identity key from %s: %w: %s", path, err, nodeRemedy)
	}
	return n, false, nil
}

func createNode(path string) (*Node, error) {
	_, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("cannot create this POP's identity key: %w", err)
	}
	n := &Node{private}
	body, err := n.marshal()
	if err == nil {
		err = disk.WriteFile(path, body, 0o600)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot create this POP's identity key: %w", err)
	}
	return n, nil
}

func (n *Node) marshal() ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(n.privateKey)
	if err != nil {
		return nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: pemType, Bytes: der}), nil
}

// parseNode decodes a single PEM block with an Ed25519 key. Errors contain no part of the text.
func parseNode(body []byte) (*Node, error) {
	if len(bytes.TrimSpace(body)) == 0 {
		return nil, errors.New("the key file is empty")
	}
	block, rest := pem.Decode(body)
	switch {
	case block == nil:
		return nil, errors.New("the key file is not PEM, or is truncated")
	case block.Type != pemType:
		return nil, fmt.Errorf("the key file has no PEM block %q", pemType)
	case len(bytes.TrimSpace(rest)) > 0:
		return nil, errors.New("the file holds more than one key")
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, errors.New("the file's PEM block is not a PKCS#8 key")
	}
	private, ok := key.(ed25519.PrivateKey)
	if !ok {
		return nil, errors.New("the key in the file is not an Ed25519 key")
	}
	return &Node{private}, nil
}
