package identity

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/sha256"
	"fmt"
	"io"

	"filippo.io/age"
	"filippo.io/age/agessh"
	"golang.org/x/crypto/ssh"
)

// Seal encrypts a secret so that only the POP with this public key can read it.
func Seal(to ed25519.PublicKey, secret []byte) ([]byte, error) {
	key, err := ssh.NewPublicKey(to)
	if err != nil {
		return nil, fmt.Errorf("cannot encrypt a secret with the identity key of the receiving POP: %w", err)
	}
	//lint:ignore SA1019 age wants post-quantum keys, but POPs know each other only by their Ed25519 keys
	recipient, err := agessh.NewEd25519Recipient(key)
	if err != nil {
		return nil, fmt.Errorf("cannot encrypt a secret with the identity key of the receiving POP: %w", err)
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, recipient)
	if err == nil {
		_, err = w.Write(secret)
	}
	if err == nil {
		err = w.Close()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot encrypt a secret with the identity key of the receiving POP: %w", err)
	}
	return sealed.Bytes(), nil
}

// maxSecret is the size of the largest secret that Unseal reads, in bytes.
const maxSecret = 64 << 10

// Unseal returns a secret that was sealed for this POP.
func (n *Node) Unseal(sealed []byte) ([]byte, error) {
	identity, err := agessh.NewEd25519Identity(n.privateKey)
	if err != nil {
		return nil, fmt.Errorf("cannot decrypt a secret that was encrypted for this POP's identity key: %w", err)
	}
	r, err := age.Decrypt(bytes.NewReader(sealed), identity)
	if err != nil {
		return nil, fmt.Errorf("cannot decrypt a secret that was encrypted for this POP's identity key: %w", err)
	}
	secret, err := io.ReadAll(io.LimitReader(r, maxSecret))
	if err != nil {
		return nil, fmt.Errorf("cannot decrypt a secret that was encrypted for this POP's identity key: %w", err)
	}
	return secret, nil
}

// Derive returns 32 secret bytes that are always the same for this POP and purpose.
func (n *Node) Derive(purpose string) []byte {
	key, err := hkdf.Key(sha256.New, n.privateKey.Seed(), nil, "edgeproxy "+purpose, 32)
	if err != nil {
		panic(err) // only if HKDF does not support the length
	}
	return key
}
