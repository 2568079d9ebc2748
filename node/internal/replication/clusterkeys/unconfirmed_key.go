package clusterkeys

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

// A configured cluster key is unconfirmed if the keyring in the data directory does not know it. Either the
// mesh has changed its key while this POP was off, or the key is that of another mesh. The POP uses the
// configured key alone, and exchanges no rows until one of these confirms the key:
//
//   - The keyring of a peer knows the stored key.
//   - A member has the same stored key and the same configured key. So the key was changed in the
//     settings of all POPs.

// StoredID returns the id of the primary key in the file while the configured key is unconfirmed, else "".
func (k *Keys) StoredID() string {
	if stored := k.stored.Load(); stored != nil {
		return stored.Primary().ID()
	}
	return ""
}

// Confirm returns an error if the configured key is unconfirmed and the peer does not confirm it. If the
// peer does, its keyring replaces the stored one, whose keys the mesh may have removed.
func (k *Keys) Confirm(peer gossip.Hello) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	id := k.StoredID()
	if id == "" {
		return nil
	}
	remote, err := identity.DecodeKeyring(peer.Keyring)
	if err != nil || !remote.Knows(id) || !remote.Knows(peer.ClusterKey) {
		return fmt.Errorf("the data directory %s of POP %s belongs to another mesh than POP %s: %s", filepath.Dir(k.file), k.node, peer.Node, k.unconfirmedRemedy())
	}
	return k.replaceLocked(remote)
}

// ConfirmByTags confirms the configured key if a live member has the same stored key. now is mesh time in
// milliseconds since 1970.
func (k *Keys) ConfirmByTags(members []membership.Member, now int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, x := range members {
		if id := k.StoredID(); id == "" || x.Self || x.Status != membership.StatusAlive || x.Tags[poptags.StoredKey] != id {
			continue
		}
		if err := k.replaceLocked(k.stored.Load().Replace(k.Credentials.Keyring().Primary(), now)); err != nil {
			k.log.Error().Err(err).Msg("cannot save the configured cluster key")
		}
	}
}

// IsForeign reports whether a member has an unconfirmed key and the data of another mesh.
func (k *Keys) IsForeign(x membership.Member) bool {
	id := x.Tags[poptags.StoredKey]
	return id != "" && !k.Credentials.Keyring().Knows(id)
}

// ErrForeign rejects a peer for which IsForeign returns true.
var ErrForeign = errors.New("a POP was rejected because its data directory belongs to another mesh: run \"edgeproxy status\" on the rejected POP to see what to do")

// UnconfirmedText tells an operator what an unconfirmed key means, and what to do.
func (k *Keys) UnconfirmedText() string {
	return "the configured cluster key is unknown to the data directory, so this POP exchanges rows only with POPs that know its earlier key. " +
		"If none does, " + k.unconfirmedRemedy()
}

func (k *Keys) unconfirmedRemedy() string {
	return fmt.Sprintf("configure the earlier key again; or stop the POP and empty the directory to join another mesh; or delete only %s to bring this POP's rows into the other mesh",
		filepath.Base(k.file))
}
