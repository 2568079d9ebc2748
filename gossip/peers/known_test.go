package peers_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/peers"
)

func alive(names ...string) (all []gossip.Peer) {
	for _, name := range names {
		all = append(all, gossip.Peer{Node: name, Addr: "10.0.0.1:7947"})
	}
	return all
}

func open(t *testing.T, path string) *peers.Known {
	t.Helper()
	known, err := peers.Open(path, func(path string, v any) error {
		body, err := json.Marshal(v)
		return errors.Join(err, os.WriteFile(path, body, 0o600))
	})
	if err != nil {
		t.Fatal(err)
	}
	return known
}

// TestKnownAfterDaysOff: a POP that was off for days still waits for the POPs that it
// knew, but only for a day if one does not come back.
func TestKnownAfterDaysOff(t *testing.T) {
	path := filepath.Join(t.TempDir(), "peers")
	now := time.Now()
	then := now.Add(-100 * time.Hour)
	known := open(t, path)
	if err := known.Update(alive("a", "b"), nil, then); err != nil {
		t.Fatal(err)
	}
	if err := known.Update(alive("b"), nil, then.Add(20*time.Hour)); err != nil {
		t.Fatal(err)
	}
	known = open(t, path)
	if err := known.Update(nil, nil, now); err != nil || !slices.Equal(known.Names(), []string{"a", "b"}) {
		t.Errorf("%v, %v", known.Names(), err)
	}
	if err := known.Update(alive("b"), nil, now.Add(6*time.Hour)); err != nil || !slices.Equal(known.Names(), []string{"b"}) {
		t.Errorf("%v, %v: a was last seen a day ago", known.Names(), err)
	}
}

// TestClockAhead: if the clock was ahead when a POP was last alive, the POP is still expected
// for a day only.
func TestClockAhead(t *testing.T) {
	path := filepath.Join(t.TempDir(), "peers")
	now := time.Now()
	running := open(t, path)
	if err := running.Update(alive("a", "b"), nil, now.Add(1000*time.Hour)); err != nil {
		t.Fatal(err)
	}
	for name, known := range map[string]*peers.Known{"after a restart": open(t, path), "without a restart": running} {
		for _, c := range []struct {
			after time.Duration
			want  []string
		}{{0, []string{"a", "b"}}, {23 * time.Hour, []string{"a", "b"}}, {26 * time.Hour, []string{"b"}}} {
			if err := known.Update(alive("b"), nil, now.Add(c.after)); err != nil || !slices.Equal(known.Names(), c.want) {
				t.Errorf("%s, after %s: %v, %v; want %v", name, c.after, known.Names(), err, c.want)
			}
		}
	}
}

// TestLeft: a POP that left is not expected back.
func TestLeft(t *testing.T) {
	path := filepath.Join(t.TempDir(), "peers")
	known := open(t, path)
	if err := errors.Join(known.Update(alive("a", "b", "c"), nil, time.Now()), known.Update(alive("b"), []string{"a"}, time.Now()), known.Remove("c")); err != nil {
		t.Fatal(err)
	}
	if list := open(t, path).List(); !slices.Equal(list, alive("b")) || known.Contains("a") || !known.Contains("b") {
		t.Errorf("kept %v", list)
	}
}

// TestSavedLater: a failed save is repeated at the next update.
func TestSavedLater(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "later")
	path := filepath.Join(dir, "peers")
	known := open(t, path)
	if err := known.Update(alive("a"), nil, time.Now()); err == nil {
		t.Fatal("saved where there is no directory")
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := known.Update(alive("a"), nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	if names := open(t, path).Names(); !slices.Equal(names, []string{"a"}) {
		t.Errorf("kept %v", names)
	}
}

func TestSilentPOPIsLost(t *testing.T) {
	now := time.Now()
	for name, end := range map[string]func(*peers.Known) error{
		"it leaves":          func(k *peers.Known) error { return k.Update(nil, []string{"a"}, now) },
		"it is forgotten":    func(k *peers.Known) error { return k.Remove("a") },
		"it is back":         func(k *peers.Known) error { return k.Update(alive("a"), nil, now) },
		"months have passed": func(k *peers.Known) error { return k.Update(nil, nil, now.AddDate(0, 0, 91)) },
	} {
		t.Run("until "+name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "peers")
			known := open(t, path)
			err := errors.Join(known.Update(alive("a"), nil, now.Add(-26*time.Hour)), known.Update(nil, nil, now))
			known = open(t, path)
			if lost, _ := known.PickLost(); err != nil || lost != alive("a")[0] || known.Contains("a") {
				t.Fatalf("lost %v, expected %v: %v", lost, known.Names(), err)
			}
			err = end(known)
			if lost, found := open(t, path).PickLost(); err != nil || found {
				t.Errorf("lost %v: %v", lost, err)
			}
		})
	}
}
