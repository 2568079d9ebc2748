package replication

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
	"github.com/edgeproxy/edgeproxy/node/internal/replication/clusterkeys"
)

// The types in this file implement the interfaces of package clusterkeys. They look up the streams and the membership
// at each call, because both need the keys first.

// KnowsClusterKey reports whether the keyring has this value of the setting cluster_key, or has had it.
func (r *Replication) KnowsClusterKey(text config.Secret) bool { return r.clusterKeys.Knows(text) }

// meshIdentity implements sqlite.Mesh with the IDs of the cluster keys. A POP without a key is a mesh of its own.
type meshIdentity struct{ r *Replication }

func (m meshIdentity) isAlone() bool {
	return m.r.cfg.Settings.ClusterKey == "" && !m.r.cfg.Settings.Insecure
}

func (m meshIdentity) ID() string {
	if m.isAlone() {
		return "POP " + m.r.cfg.Life.Node
	}
	return m.r.clusterKeys.Credentials.Keyring().Primary().ID()
}

func (m meshIdentity) HasHad(id string) bool {
	return id == m.ID() || !m.isAlone() && m.r.clusterKeys.Credentials.Keyring().Knows(id)
}

// keyUsers implements clusterkeys.Users.
type keyUsers struct{ r *Replication }

func (u keyUsers) Acceptance(id string) (yes, no []string) {
	list, local := u.r.POPs(), u.r.clusterKeys.IDs()
	for _, p := range list.WithSelf(list.Alive) {
		if poptags.AcceptsKey(p.Tags, id, local) {
			yes = append(yes, p.Name)
		} else {
			no = append(no, p.Name)
		}
	}
	slices.Sort(yes)
	slices.Sort(no)
	return yes, no
}

func (u keyUsers) Absent() []string {
	return slices.DeleteFunc(u.r.knownPeers.Names(), u.r.POPs().IsAlive)
}

func (u keyUsers) KeysChanged() {
	r := u.r
	if err := r.Membership.pool.SetKeys(r.clusterKeys.Gossip()); err != nil {
		r.log.Error().Err(err).Msg("cannot use the new cluster keys for gossip")
	}
	r.Membership.UpdateTags() // asynchronous, because it takes seconds and a stream may wait
	r.streams.KeyringChanged()
}

// meshForExpulsion returns the parts of r that an expulsion may use.
func meshForExpulsion(r *Replication) clusterkeys.Mesh {
	n := network{r}
	return clusterkeys.Mesh{Streams: n, Members: n, Peers: n, Roster: popRoster{r}, Identities: r.db.KnownKeys, Certificates: r.cfg.POP, Clock: r}
}

// network implements Streams, Members and Peers of package clusterkeys.
type network struct{ r *Replication }

func (n network) Call(ctx context.Context, peer gossip.Peer, request func(identity.Peer) ([]byte, error)) error {
	return n.r.streams.Call(ctx, peer, request)
}

func (n network) Disconnect(match func(identity.Peer) bool) { n.r.streams.Disconnect(match) }
func (n network) All() []membership.Member                  { return n.r.Membership.pool.Members() }
func (n network) Forget(name string) error                  { return n.r.Membership.pool.Forget(name) }
func (n network) Refresh()                                  { n.r.Membership.Refresh() }
func (n network) Known() []gossip.Peer                      { return n.r.knownPeers.List() }
func (n network) POPs() *poplist.List                       { return n.r.POPs() }
func (n network) Paths() map[string]poplist.Path            { return n.r.Paths() }

// popRoster implements clusterkeys.Roster.
type popRoster struct{ r *Replication }

func (p popRoster) Names() []string {
	r := p.r
	names := slices.AppendSeq(r.knownPeers.Names(), maps.Keys(r.db.KnownKeys.PublicKeys()))
	for _, x := range r.Membership.pool.Members() {
		names = append(names, x.Name)
	}
	for _, pop := range r.cfg.Overlay.POPs() {
		names = append(names, pop.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (p popRoster) Remove(ctx context.Context, removed []string, staying map[string]ed25519.PublicKey) error {
	r := p.r
	err := r.write(ctx, func(tx *sqlite.Tx) error {
		return errors.Join(r.forgetter.deleteRows(tx, removed), putKeys(tx, staying))
	})
	if err == nil {
		err = r.db.Loader.Refresh(ctx)
	}
	if err != nil {
		return err
	}
	for _, name := range removed {
		r.db.KnownKeys.Forget(name)
		_ = r.knownPeers.Remove(name) // Update tries it again, and its error is logged
	}
	return nil
}

// putKeys writes the rows of pop_keys that differ from these keys.
func putKeys(tx *sqlite.Tx, keys map[string]ed25519.PublicKey) error {
	for name, key := range keys {
		text := base64.RawStdEncoding.EncodeToString(key)
		row, found, err := tx.Get(sqlite.PopKeys, name)
		if err == nil && (!found || sqlite.PopKeys.Value(row, "public_key") != text) {
			err = tx.Put(sqlite.PopKeys, name, map[string]any{"public_key": text})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
