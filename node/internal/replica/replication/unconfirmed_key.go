package replication

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
)

// A configured cluster key is unconfirmed if the keyring in the data directory does not know it. Either the
// mesh has changed its key while this POP was off, or the key is that of another mesh. The POP uses the
// configured key alone, and exchanges no rows until one of these confirms the key:
//
//   - The keyring of a peer knows the stored key.
//   - A member has the same stored key and the same configured key. So the key was changed in the
//     settings of all POPs.

// storedKeyTag is the membership tag with StoredID.
const storedKeyTag = "stored"

// StoredID returns the id of the primary key in the file while the configured key is unconfirmed, else "".
func (k *clusterKeys) StoredID() string {
	if stored := k.stored.Load(); stored != nil {
		return stored.Primary().ID()
	}
	return ""
}

// Confirm returns an error if the configured key is unconfirmed and the peer does not confirm it. If the
// peer does, its keyring replaces the stored one, whose keys the mesh may have removed.
func (k *clusterKeys) Confirm(peer gossip.Hello) error {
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

// confirmKeyByTags confirms the configured key if a live member has the same stored key.
func (r *Replication) confirmKeyByTags(members []membership.Member) {
	k := r.clusterKeys
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, x := range members {
		if id := k.StoredID(); id == "" || x.Self || x.Status != membership.StatusAlive || x.Tags[storedKeyTag] != id {
			continue
		}
		if err := k.replaceLocked(k.stored.Load().Replace(k.Credentials.Keyring().Primary(), r.now())); err != nil {
			r.log.Error().Err(err).Msg("cannot save the configured cluster key")
		}
	}
}

// isForeign reports whether a member has an unconfirmed key and the data of another mesh.
func (k *clusterKeys) isForeign(x membership.Member) bool {
	id := x.Tags[storedKeyTag]
	return id != "" && !k.Credentials.Keyring().Knows(id)
}

// errForeign rejects a peer for which isForeign returns true.
var errForeign = errors.New("a POP was rejected because its data directory belongs to another mesh: run \"edgeproxy status\" on the rejected POP to see what to do")

func (k *clusterKeys) unconfirmedText() string {
	return "the configured cluster key is unknown to the data directory, so this POP exchanges rows only with POPs that know its earlier key. " +
		"If none does, " + k.unconfirmedRemedy()
}

func (k *clusterKeys) unconfirmedRemedy() string {
	return fmt.Sprintf("configure the earlier key again; or stop the POP and empty the directory to join another mesh; or delete only %s to bring this POP's rows into the other mesh",
		filepath.Base(k.file))
}
