package clusterkeys

import (
	"errors"
	"io/fs"

	"github.com/edgeproxy/edgeproxy/gossip/identity"
)

// An expulsion stages the next keyring on every POP that stays. The POP then accepts the new key besides
// its current ones. The key is in no keyring that streams send, and the POP neither sends nor merges
// keyrings, because the expelled POP can still write them. switchTo ends this state.

func (k *Keys) stagedFile() string { return k.file + ".next" }

// loadStaged continues with the keyring that was staged before a restart.
func (k *Keys) loadStaged() error {
	current := k.Credentials.Keyring()
	next, err := identity.LoadKeyring(k.stagedFile())
	switch {
	case errors.Is(err, fs.ErrNotExist), current.Insecure():
		return nil
	case err != nil:
		return err
	case current.Knows(next.Primary().ID()), k.StoredID() != "":
		return nil // the POP has switched already, or must use the configured key alone
	}
	k.staged.Store(&next)
	return k.Credentials.SetKeys(current, next.Primary())
}

// stage stages a keyring, in the place of one that was staged before.
func (k *Keys) stage(next identity.Keyring) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.Credentials.Keyring().Primary().ID() == next.Primary().ID() {
		return nil // a repeated request has arrived after the switch
	}
	if !next.Knows(k.configured.ID()) { // the expelled POP has pushed it out with other keys, and a restart would use it again
		next = next.Merge(identity.NewKeyring(k.configured).Replace(next.Primary(), next.List()[0].Since))
	}
	if err := next.Save(k.stagedFile()); err != nil {
		return err
	}
	k.staged.Store(&next)
	if err := k.Credentials.SetKeys(k.Credentials.Keyring(), next.Primary()); err != nil {
		return err
	}
	k.users.KeysChanged()
	return nil
}

// switchTo replaces the keyring by the staged one if id is that of its key. The connections under all other
// keys fail from then on.
func (k *Keys) switchTo(id string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if next := k.staged.Load(); next != nil && next.Primary().ID() == id {
		k.switched.Store(true)
		return k.replaceLocked(*next)
	}
	return nil
}

// Revoked reports whether streams under a key must end. Until the switch to a staged keyring, they outlast their key.
func (k *Keys) Revoked(id string) bool { return k.switched.Load() && !k.Credentials.Accepts(id) }
