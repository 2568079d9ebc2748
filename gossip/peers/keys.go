package peers

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/rs/zerolog"
)

// Keys are the public keys of the POPs, as first seen (trust on first use, like ssh's
// known_hosts). They are in the table pop_keys. So a machine that has the cluster key still
// cannot take the name of a known POP. Keys is safe for concurrent use.
type Keys struct {
	store  *sqlite.Store
	log    zerolog.Logger
	wakeup chan struct{} // size 1: there are keys to save

	mu      sync.Mutex
	known   map[string]string    // content of the table
	added   map[string]time.Time // when this process first read each key of known
	unsaved map[string]string    // seen, but not in the table yet
	missing map[string]time.Time // POPs whose rows have disappeared from the table, and when

	rejected map[string]bool // see Rejected
}

// forgetAfter is the time after which the POP of a missing row counts as forgotten. If the
// table was replaced, the rows come back earlier.
const forgetAfter = 5 * time.Second

// saveKeyRetry is the pause after a key could not be saved.
const saveKeyRetry = 10 * time.Second

// NewKeys returns keys that Run saves to the store. None are known until Load is called.
func NewKeys(store *sqlite.Store, log zerolog.Logger) *Keys {
	return &Keys{store: store, log: log, wakeup: make(chan struct{}, 1), known: map[string]string{},
		unsaved: map[string]string{}, missing: map[string]time.Time{}, rejected: map[string]bool{}}
}

// Load updates the keys from the rows of the table.
func (k *Keys) Load(rows [][]any) {
	known, added := make(map[string]string, len(rows)), make(map[string]time.Time, len(rows))
	k.mu.Lock()
	defer k.mu.Unlock()
	for node := range k.known {
		if _, already := k.missing[node]; !already {
			k.missing[node] = time.Now()
		}
	}
	for _, row := range rows {
		node, _ := row[0].(string)
		delete(k.missing, node) // the row exists, even if its key was removed
		if key, _ := sqlite.PopKeys.Value(row, "public_key").(string); key != "" {
			known[node], added[node] = key, cmp.Or(k.added[node], time.Now())
		}
	}
	k.known, k.added = known, added
	maps.DeleteFunc(k.unsaved, func(node, _ string) bool { return known[node] != "" })
}

// PublicKeys returns the keys in the table, by POP.
func (k *Keys) PublicKeys() map[string]ed25519.PublicKey {
	k.mu.Lock()
	defer k.mu.Unlock()
	keys := make(map[string]ed25519.PublicKey, len(k.known))
	for node, text := range k.known {
		if key, err := base64.RawStdEncoding.DecodeString(text); err == nil && len(key) == ed25519.PublicKeySize {
			keys[node] = key
		}
	}
	return keys
}

// Contains reports whether a key is known for a name.
func (k *Keys) Contains(node string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.known[node] != "" || k.unsaved[node] != ""
}

// AddedAfter returns the POPs whose keys this process has first read from the table after a time.
func (k *Keys) AddedAfter(t time.Time) (pops []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for node := range k.known {
		if k.added[node].After(t) {
			pops = append(pops, node)
		}
	}
	return pops
}

// TakeForgotten returns the POPs whose rows were deleted since the last call.
func (k *Keys) TakeForgotten() (pops []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for node, since := range k.missing {
		if time.Since(since) >= forgetAfter {
			pops = append(pops, node)
			delete(k.missing, node)
		}
	}
	return pops
}

// Verify returns an error if a peer does not have the key that is known for its name. It
// does not block: Run saves the key of a new name.
func (k *Keys) Verify(h gossip.Hello) error {
	key := base64.RawStdEncoding.EncodeToString(h.Key)
	k.mu.Lock()
	defer k.mu.Unlock()
	first, ok := k.known[h.Node]
	if !ok {
		first, ok = k.unsaved[h.Node]
	}
	if ok && first != key {
		k.rejected[h.Node] = true
		return fmt.Errorf("the POP name %s is bound to another key: an earlier POP used this name; if its machine was replaced or is gone for good, run on another POP: edgeproxy pop forget %s", h.Node, shellescape.Quote(h.Node))
	}
	delete(k.rejected, h.Node)
	if !ok {
		k.unsaved[h.Node] = key
		loops.Wake(k.wakeup)
	}
	return nil
}

// Rejected returns the POPs for which the last call of Verify has failed.
func (k *Keys) Rejected() (pops []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for node := range k.rejected {
		pops = append(pops, node)
	}
	return pops
}

// IsKeyMismatch reports whether the text with which another POP rejects this one is the error of its Verify.
func IsKeyMismatch(refusal string) bool { return strings.Contains(refusal, "another key") }

// Matches reports whether key is the one that is known for a name.
func (k *Keys) Matches(node string, key ed25519.PublicKey) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.known[node] == base64.RawStdEncoding.EncodeToString(key)
}

// Forget removes a POP's key, so that another machine can take the name.
func (k *Keys) Forget(node string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.known, node)
	delete(k.unsaved, node)
}

// Run saves the keys of new names until ctx ends.
func (k *Keys) Run(ctx context.Context) {
	var retry <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-k.wakeup:
		case <-retry:
		}
		retry = nil
		k.mu.Lock()
		unsaved := maps.Clone(k.unsaved)
		k.mu.Unlock()
		err := k.store.Write(ctx, func(tx *sqlite.Tx) error {
			for node, key := range unsaved {
				if row, found, err := tx.Get(sqlite.PopKeys, node); err != nil {
					return err
				} else if found && !slices.Contains([]any{nil, ""}, sqlite.PopKeys.Value(row, "public_key")) {
					continue // another POP was faster, and its key counts in the whole mesh
				}
				if err := tx.Put(sqlite.PopKeys, node, map[string]any{"public_key": key}); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil && ctx.Err() == nil {
			k.log.Warn().Err(err).Msg("cannot save the identity key of a POP that has just joined, retrying")
			retry = time.After(saveKeyRetry)
		}
	}
}
