package clusterkeys

import (
	"encoding/base64"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/config"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/rs/zerolog"
)

// members are POPs of which some do not accept a new key yet.
type members struct {
	lacking []string
	changes int
}

func (m *members) Acceptance(string) (yes, no []string) { return []string{"us"}, m.lacking }
func (m *members) Absent() []string                     { return nil }
func (m *members) KeysChanged()                         { m.changes++ }

// TestUseWaitsForMembers: a key becomes the primary one only when every live POP accepts it, or by force.
func TestUseWaitsForMembers(t *testing.T) {
	dir := t.TempDir()
	own, _, err := identity.LoadNode(filepath.Join(dir, "own.key"))
	if err != nil {
		t.Fatal(err)
	}
	key := func(letter string) string {
		return base64.StdEncoding.EncodeToString([]byte(strings.Repeat(letter, 32)))
	}
	pops := &members{lacking: []string{"eu"}}
	cfg := &config.Config{DBPath: filepath.Join(dir, "routing.db"), ClusterKey: config.Secret(key("a"))}
	keys, err := Open(cfg, "us", own, pops, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	for now, next := range []string{key("b"), key("c")} {
		added, err := keys.Add(next, int64(now))
		if err != nil {
			t.Fatal(err)
		}
		before := pops.changes
		if err := keys.Use(added.ID, force.Flag{}, int64(now)); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), "eu") || pops.changes != before {
			t.Errorf("while eu does not accept the key: %v, %d changes", err, pops.changes-before)
		}
		isForced := now == 0
		if !isForced {
			pops.lacking = nil
		}
		if err := keys.Use(added.ID, force.New(t.Context(), isForced), int64(now)); err != nil || keys.IDs()[0] != added.ID || pops.changes != before+1 {
			t.Errorf("force %t: %v, in use is %s, want %s; %d changes", isForced, err, keys.IDs()[0], added.ID, pops.changes-before)
		}
	}
}
