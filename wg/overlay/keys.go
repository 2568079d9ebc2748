package overlay

import (
	"bytes"
	"crypto/ecdh"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/disk"
	"github.com/edgeproxy/edgeproxy/wg"
)

// keyFile are the private keys in <db>.wg: this POP's WireGuard key in the format of
// "wg genkey", and on a second line the next one while the key is being changed. They never
// leave the machine.
type keyFile struct {
	path string

	mu            sync.Mutex
	current, next [32]byte // current: zero before open; next: zero unless the key is being changed
}

// open reads the file, or creates it with a new key. It can be called again after an error.
func (k *keyFile) open() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current != ([32]byte{}) {
		return nil
	}
	info, err := os.Stat(k.path)
	if errors.Is(err, fs.ErrNotExist) {
		k.current = newKey()
		if err = k.saveLocked(); err != nil {
			k.current = [32]byte{}
		}
		return err
	}
	if err != nil {
		return fmt.Errorf("cannot read this POP's WireGuard key: %w", err)
	}
	if err := identity.KeepFromOthers(k.path, info.Mode()); err != nil {
		return fmt.Errorf("cannot use this POP's WireGuard key: %w", err)
	}
	body, err := disk.ReadFile(k.path)
	if err != nil {
		return fmt.Errorf("cannot read this POP's WireGuard key: %w", err)
	}
	var first [32]byte
	for i, line := range strings.Fields(string(body)) {
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil || len(key) != 32 || i > 1 || [32]byte(key) == ([32]byte{}) {
			return fmt.Errorf("%s does not hold a WireGuard key in the format of \"wg genkey\": restore the file, or remove it to get a new key", k.path)
		}
		if i == 0 {
			first = [32]byte(key)
		}
		// A second key is from a change that was interrupted. The operator has to start it
		// again.
	}
	if first == ([32]byte{}) {
		return fmt.Errorf("%s is empty: restore the file, or remove it to get a new WireGuard key", k.path)
	}
	k.current = first
	return nil
}

// newKey returns a clamped Curve25519 scalar (RFC 7748, section 5), like "wg
// genkey".
func newKey() (key [32]byte) {
	rand.Read(key[:])
	key[0] &= 248
	key[31] = key[31]&127 | 64
	return key
}

func publicKey(private [32]byte) wg.Key {
	key, err := ecdh.X25519().NewPrivateKey(private[:])
	if err != nil {
		return wg.Key{} // possible only with another key length
	}
	return wg.Key(key.PublicKey().Bytes())
}

// private returns the key in use, or zero before open.
func (k *keyFile) private() [32]byte {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.current
}

// public returns the public keys. They are zero if there is no such key.
func (k *keyFile) public() (current, next wg.Key) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.current == ([32]byte{}) {
		return current, next
	}
	if k.next != ([32]byte{}) {
		next = publicKey(k.next)
	}
	return publicKey(k.current), next
}

// createNext creates the next key and returns when it is on the disk.
func (k *keyFile) createNext() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.next = newKey()
	err := k.saveLocked()
	if err != nil {
		k.next = [32]byte{}
	}
	return err
}

// discardNext removes the next key.
func (k *keyFile) discardNext() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.next = [32]byte{}
	return k.saveLocked()
}

// promote replaces the current key by the next one, in the file and where use puts it. If either
// fails, it has use put the current key back.
func (k *keyFile) promote(use func(private [32]byte) error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	current, next := k.current, k.next
	if err := use(next); err != nil {
		return errors.Join(err, use(current))
	}
	k.current, k.next = next, [32]byte{}
	if err := k.saveLocked(); err != nil {
		k.current, k.next = current, next
		return errors.Join(err, use(current))
	}
	return nil
}

func (k *keyFile) saveLocked() error {
	var b bytes.Buffer
	for _, key := range [...][32]byte{k.current, k.next} {
		if key != ([32]byte{}) {
			b.WriteString(base64.StdEncoding.EncodeToString(key[:]) + "\n")
		}
	}
	if err := disk.WriteFile(k.path, b.Bytes(), 0o600); err != nil {
		return fmt.Errorf("cannot save this POP's WireGuard key: %w", err)
	}
	return nil
}
