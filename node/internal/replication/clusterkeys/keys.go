package clusterkeys

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/rs/zerolog"
)

// Users are the POPs that use the cluster keys.
type Users interface {
	// Acceptance returns which live POPs accept a key and which do not.
	Acceptance(id string) (yes, no []string)
	// Absent returns the known POPs that are not alive.
	Absent() []string
	// KeysChanged is called after each change, which may come from another POP. It must not wait
	// for that POP.
	KeysChanged()
}

// Keys are the keys that let POPs into the mesh. Every change is in the file and in the
// credentials before it is sent to the other POPs. Keys is safe for concurrent use.
//
// In two states the keyring does not change as usual: while the configured key is unconfirmed
// (unconfirmed_key.go), and while an expulsion has staged the next keyring (staged_keys.go).
type Keys struct {
	Credentials *identity.Credentials // of this POP, always with the current keys

	node       string
	file       string
	configured identity.Key
	users      Users
	log        zerolog.Logger

	mu       sync.Mutex                       // held during a change
	stored   atomic.Pointer[identity.Keyring] // of the file, while the configured key is unconfirmed; else nil
	staged   atomic.Pointer[identity.Keyring] // or nil
	switched atomic.Bool                      // to a staged keyring, by this process
}

// Open returns the keyring in the file, which the mesh may have changed since the key was
// configured. If the file does not know the configured key, it returns that key alone. own is the key
// of this POP, node.
func Open(cfg *config.Config, node string, own *identity.Node, users Users, log zerolog.Logger) (*Keys, error) {
	k := &Keys{node: node, file: cfg.DBPath + ".keys", users: users, log: log}
	configured := identity.Insecure
	if cfg.ClusterKey != "" {
		var err error
		if configured, err = identity.ParseKey(string(cfg.ClusterKey)); err != nil {
			return nil, fmt.Errorf("%s: %w", cfg.Origin("cluster_key"), err)
		}
	} else if cfg.Insecure {
		log.Warn().Msg("running with --insecure and no cluster key: anyone who can reach the gossip ports can change routing")
	}
	k.configured = configured
	keys, err := k.load(configured)
	if err != nil {
		return nil, err
	}
	if k.Credentials, err = identity.NewCredentials(node, own, keys); err != nil {
		return nil, err
	}
	return k, k.loadStaged()
}

// load returns the keyring to start with.
func (k *Keys) load(configured identity.Key) (identity.Keyring, error) {
	if stored, err := identity.LoadKeyring(k.file); err == nil && configured != identity.Insecure && !stored.Knows(configured.ID()) {
		k.stored.Store(&stored)
		k.log.Warn().Str("key", configured.ID()).Str("stored", stored.Primary().ID()).Str("remedy", k.unconfirmedRemedy()).
			Msg("the configured cluster key is not among the keys stored in the data directory: this POP exchanges rows only with POPs that also know its earlier key")
		return identity.NewKeyring(configured), nil
	}
	keys, start, err := identity.OpenKeyring(k.file, configured, time.Now().UnixMilli())
	if start == identity.StartRemoved {
		k.log.Warn().Str("key", configured.ID()).Str("in_use", keys.Primary().ID()).
			Msg("the configured cluster key was removed by a rotation: put the new key into the settings (edgeproxy keys show)")
	}
	return keys, err
}

// Knows reports whether the keyring has this value of the setting cluster_key, or has had it.
func (k *Keys) Knows(text config.Secret) bool {
	key, err := identity.ParseKey(string(text))
	return err == nil && k.Credentials.Keyring().Knows(key.ID())
}

// IDs returns the ids of the accepted keys, the primary one first.
func (k *Keys) IDs() (ids []string) {
	for _, key := range k.Credentials.Keyring().Live() {
		ids = append(ids, key.ID())
	}
	return ids
}

// Gossip returns the encryption keys of the membership, that of the primary key first.
func (k *Keys) Gossip() (keys [][]byte) {
	for _, key := range k.Credentials.Keyring().Live() {
		keys = append(keys, key.Gossip())
	}
	if next := k.staged.Load(); next != nil && !k.Credentials.Keyring().Knows(next.Primary().ID()) {
		keys = append(keys, next.Primary().Gossip())
	}
	return keys
}

// Encode returns the keyring for a peer, or nothing while the next one is staged.
func (k *Keys) Encode() []byte {
	if k.staged.Load() != nil {
		return nil
	}
	return k.Credentials.Keyring().Encode()
}

// Merge merges the keyring of a peer. It ignores a keyring that has no accepted key, because its sender
// may have been expelled a moment ago, and all keyrings while the next one is staged.
func (k *Keys) Merge(doc []byte) error {
	remote, err := identity.DecodeKeyring(doc)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	local := k.Credentials.Keyring()
	shared := slices.ContainsFunc(remote.Live(), func(key identity.Key) bool { return slices.Contains(local.Live(), key) })
	if !shared || k.frozen() != nil {
		return nil
	}
	return k.updateLocked(local.Merge(remote))
}

// List returns the accepted keys, and which POPs accept them.
func (k *Keys) List() []api.ClusterKey {
	keys := []api.ClusterKey{}
	for _, info := range k.Credentials.Keyring().List() {
		if info.Removed {
			continue
		}
		yes, _ := k.users.Acceptance(info.ID)
		key := api.ClusterKey{ID: info.ID, Primary: info.Primary, Members: yes}
		if at := time.UnixMilli(info.Since).UTC(); at.Unix() != 0 { // zero: the key came with the settings, before all keys that were added later
			key.Added = at
		}
		keys = append(keys, key)
	}
	return keys
}

// Add makes all POPs accept a key. now is mesh time in milliseconds since 1970.
func (k *Keys) Add(text string, now int64) (api.ClusterKey, error) {
	key, err := identity.ParseKey(text)
	if err != nil {
		return api.ClusterKey{}, &mesh.FieldError{Field: "key", Message: err.Error()}
	}
	err = k.change(func(ring identity.Keyring) (identity.Keyring, error) { return ring.Add(key, now) })
	return api.ClusterKey{ID: key.ID(), Added: time.UnixMilli(now).UTC(), Members: []string{k.node}}, apiError(err)
}

// Use makes a key the primary one. Unless it is forced, every live POP must accept it already.
func (k *Keys) Use(id string, forced force.Flag, now int64) error {
	if _, lacking := k.users.Acceptance(id); len(lacking) > 0 {
		if _, ok := k.Credentials.Keyring().Key(id); ok {
			cause := fmt.Errorf("%w: POP %s does not accept that cluster key yet", api.ErrConflict, strings.Join(lacking, ", "))
			refusal := force.WithRemedy(cause, `: wait until "edgeproxy keys list" shows that every POP accepts the key, or use --force`)
			if err := forced.Lift(refusal); err != nil {
				return err
			}
		}
	}
	return apiError(k.change(func(ring identity.Keyring) (identity.Keyring, error) { return ring.Use(id, now) }))
}

// Remove makes all POPs refuse a key. Unless it is forced, no POP may be absent.
func (k *Keys) Remove(id string, forced force.Flag, now int64) error {
	if away := k.users.Absent(); len(away) > 0 {
		cause := fmt.Errorf("%w: POP %s is absent and may have only the cluster key that you want to remove", api.ErrConflict, strings.Join(away, ", "))
		refusal := force.WithRemedy(cause, `: wait until that POP is back, remove the POP with "edgeproxy pop forget", or use --force`)
		if err := forced.Lift(refusal); err != nil {
			return err
		}
	}
	return apiError(k.change(func(ring identity.Keyring) (identity.Keyring, error) { return ring.Remove(id, now) }))
}

// change changes the keyring by command.
func (k *Keys) change(change func(identity.Keyring) (identity.Keyring, error)) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.frozen(); err != nil {
		return err
	}
	next, err := change(k.Credentials.Keyring())
	if err != nil {
		return err
	}
	return k.updateLocked(next)
}

// frozen returns an error for clients of the API if the keyring must not change now.
func (k *Keys) frozen() error {
	switch {
	case k.stored.Load() != nil:
		return fmt.Errorf("%w: %s", api.ErrConflict, k.UnconfirmedText())
	case k.staged.Load() != nil:
		return fmt.Errorf("%w: an expulsion of a POP from the mesh is incomplete: run \"edgeproxy pop expel\" again", api.ErrConflict)
	}
	return nil
}

// updateLocked calls replaceLocked if the keyring differs from the current one.
func (k *Keys) updateLocked(next identity.Keyring) error {
	if next.Equal(k.Credentials.Keyring()) {
		return nil
	}
	return k.replaceLocked(next)
}

// replaceLocked replaces the keyring everywhere: in the file, in the credentials and at the members. It
// ends the states "unconfirmed" and "staged".
func (k *Keys) replaceLocked(next identity.Keyring) error {
	if !next.Insecure() {
		if err := next.Save(k.file); err != nil {
			return err
		}
	}
	_ = os.Remove(k.stagedFile()) // if it stays, loadStaged ignores it
	if err := k.Credentials.SetKeyring(next); err != nil {
		return err
	}
	k.stored.Store(nil)
	k.staged.Store(nil) // after SetKeyring, so that Encode never returns the old keyring again
	k.users.KeysChanged()
	k.log.Info().Strs("keys", k.IDs()).Msg("cluster keys changed")
	return nil
}

// apiError converts an error of the keyring to one of the API.
func apiError(err error) error {
	switch {
	case errors.Is(err, identity.ErrUnknownKey):
		return fmt.Errorf("%w: %w", api.ErrNotFound, err)
	case errors.Is(err, identity.ErrPrimaryKey), errors.Is(err, identity.ErrInsecure), errors.Is(err, identity.ErrFull):
		return fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	return err
}
