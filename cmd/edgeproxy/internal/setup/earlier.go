package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/human"
)

// serviceData is the database of the packages' service.
const serviceData = "/var/lib/edgeproxy/routing.db"

// CheckEarlier returns an error if this machine has the data or the secret of another mesh than that of the
// key. A POP that starts on such data would join the old mesh again, and make the new secret known there.
func CheckEarlier(file, key string) error {
	k, err := identity.ParseKey(key)
	if err != nil {
		return err
	}
	secret := keyFileOf(file)
	if old, err := os.ReadFile(secret); err == nil {
		text, err := human.ReadSecret(string(old))
		if err != nil {
			return fmt.Errorf("the cluster key in %s %w", secret, err)
		}
		if earlier, err := identity.ParseKey(text); err != nil || earlier.ID() != k.ID() {
			return fmt.Errorf("the file %s holds the secret of another mesh, and the configuration file %s does not use it: rejoin that mesh with \"edgeproxy join\" and its token, or move the secret file away", secret, file)
		}
	}
	if file != DefaultFile {
		return nil
	}
	ring, err := identity.LoadKeyring(serviceData + ".keys")
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if _, known := ring.Key(k.ID()); !known {
		return fmt.Errorf("/var/lib/edgeproxy holds the data of a POP of another mesh: rejoin that mesh with \"edgeproxy join\" and its token, or move that directory away first")
	}
	return nil
}

// InMesh reports whether a configured machine belongs to the mesh of the token, also if the secret was changed
// before or after the token was made.
func (m *Machine) InMesh(t Token) (bool, error) {
	key, err := identity.ParseKey(t.Key)
	if err != nil {
		return false, err
	}
	ring, err := m.keyring()
	return hasHad(ring, key), err
}

// keyring returns the keys that the POP uses: the stored ones, unless the configured key is new to them.
func (m *Machine) keyring() (identity.Keyring, error) {
	key, err := identity.ParseKey(string(m.Config.ClusterKey))
	if err != nil {
		return identity.Keyring{}, err
	}
	ring, err := identity.LoadKeyring(m.database() + ".keys")
	if errors.Is(err, fs.ErrNotExist) || err == nil && !hasHad(ring, key) {
		return identity.NewKeyring(key), nil
	}
	return ring, err
}

// hasHad reports whether the keyring accepts the key or has removed it.
func hasHad(ring identity.Keyring, key identity.Key) bool {
	return slices.ContainsFunc(ring.List(), func(k identity.KeyInfo) bool { return k.ID == key.ID() })
}
