package clusterkeys

import (
	"encoding/base64"
	"errors"
	"path/filepath"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/rs/zerolog"
)

// TestStagedKeyring: from staging on, also after a restart, no keyring with the new key is sent before the
// switch, and the keyring of a POP without the new key is never merged.
func TestStagedKeyring(t *testing.T) {
	dir := t.TempDir()
	own, _, err := identity.LoadNode(filepath.Join(dir, "own.key"))
	if err != nil {
		t.Fatal(err)
	}
	old, next, theirs := newClusterKey(), newClusterKey(), newClusterKey()
	cfg := &config.Config{DBPath: filepath.Join(dir, "routing.db"), ClusterKey: config.Secret(base64.StdEncoding.EncodeToString(old.Gossip()))}
	open := func() *Keys {
		keys, err := Open(cfg, "us", own, &members{}, zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		return keys
	}
	expelled, _ := identity.NewKeyring(old).Add(theirs, 1<<47)
	expect := func(when string, keys *Keys, acceptsOld, sends bool) {
		t.Helper()
		if err := keys.Merge(expelled.Encode()); err != nil {
			t.Fatal(err)
		}
		c := keys.Credentials
		if c.Accepts(old.ID()) != acceptsOld || !c.Accepts(next.ID()) || c.Accepts(theirs.ID()) || (len(keys.Encode()) > 0) != sends {
			t.Errorf("%s: keyring %v, of which %d bytes are sent", when, c.Keyring(), len(keys.Encode()))
		}
	}

	keys := open()
	if err := keys.stage(identity.NewKeyring(theirs).Replace(next, 1000)); err != nil { // it lacks the configured key
		t.Fatal(err)
	}
	expect("staged", keys, true, false)
	keys = open()
	expect("staged and restarted", keys, true, false)
	if err := keys.Use(old.ID(), force.New(t.Context(), true), 2000); !errors.Is(err, api.ErrConflict) {
		t.Errorf("a change by command while staged: %v", err)
	}
	if err := keys.switchTo(next.ID()); err != nil {
		t.Fatal(err)
	}
	expect("switched", keys, false, true)
	if err := keys.stage(keys.Credentials.Keyring()); err != nil {
		t.Fatal(err)
	}
	expect("staged again by a late request", keys, false, true)
	expect("switched and restarted", open(), false, true)
}
