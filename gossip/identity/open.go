package identity

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/edgeproxy/edgeproxy/internal/disk"
)

// Start is the result of OpenKeyring or Configure: how it used the configured key.
type Start int

const (
	StartFresh    Start = iota // first start: the keyring only has the configured key
	StartKnown                 // the configured key is accepted; the keyring determines the primary
	StartRemoved               // a rotation has removed the configured key, and it stays removed: log a warning
	StartAdded                 // the configured key was unknown: it was added and is the primary
	StartInsecure              // no key is configured: the keyring only has Insecure, and the file was not read
)

// String returns a short description for logs.
func (s Start) String() string {
	names := [...]string{"first start", "accepted", "removed by a rotation", "added and made primary", "insecure"}
	if s < 0 || int(s) >= len(names) {
		return fmt.Sprintf("Start(%d)", int(s))
	}
	return names[s]
}

const keyringRemedy = "restore the file from a backup, or remove it: this POP then starts with only the configured cluster key"

// OpenKeyring reads the keyring from a file and applies the configured key; see Configure. It
// writes the file if that changed the keyring or the file did not exist. If configured is Insecure
// it does not use the file.
func OpenKeyring(path string, configured Key, now int64) (Keyring, Start, error) {
	if configured == Insecure {
		return NewKeyring(Insecure), StartInsecure, nil
	}
	r, err := LoadKeyring(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Keyring{}, 0, err
	}
	r, start, err := r.Configure(configured, now)
	if err == nil && (start == StartFresh || start == StartAdded) {
		err = r.Save(path)
	}
	if err != nil {
		return Keyring{}, 0, err
	}
	return r, start, nil
}

// Configure applies the key from the configuration. If the keyring knows the key, it returns r,
// even if the key was removed. If not, it returns a keyring with this key as the primary. That way
// an operator can bring back a POP that has missed a rotation.
func (r Keyring) Configure(k Key, now int64) (Keyring, Start, error) {
	id := k.ID()
	i, known := r.find(id)
	switch {
	case r.Empty():
		return NewKeyring(k), StartFresh, nil
	case known && r.isLive(r.keys[i]):
		return r, StartKnown, nil
	case known:
		return r, StartRemoved, nil
	}
	next, err := r.add(k, now) // may exceed MaxLive, because the operator asked for this key
	if err == nil {
		next, err = next.Use(id, now)
	}
	if err != nil {
		return r, StartAdded, fmt.Errorf("cannot add the configured cluster key %s to this POP's accepted keys: %w", id, err)
	}
	return next, StartAdded, nil
}

// LoadKeyring reads a keyring from a file that only its owner can access. It returns fs.ErrNotExist
// if there is no file.
func LoadKeyring(path string) (Keyring, error) {
	body, err := readSecretFile(path)
	if err != nil {
		return Keyring{}, fmt.Errorf("cannot load the cluster keys: %w", err)
	}
	r, err := DecodeKeyring(body)
	if err == nil && r.Insecure() {
		err = errors.New("the file holds the insecure built-in key instead of a secret cluster key")
	}
	if err != nil {
		return Keyring{}, fmt.Errorf("cannot load the cluster keys from %s: %w: %s", path, err, keyringRemedy)
	}
	return r, nil
}

// Save replaces the file, with mode 0600. When it returns, the file is on disk. It returns
// ErrInsecure if the keyring is empty or Insecure.
func (r Keyring) Save(path string) error {
	err := ErrInsecure
	if !r.Empty() && !r.Insecure() {
		err = disk.WriteFile(path, r.Encode(), 0o600)
	}
	if err != nil {
		return fmt.Errorf("cannot save cluster keys: %w", err)
	}
	return nil
}
