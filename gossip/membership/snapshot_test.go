package membership_test

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/edgeproxy/edgeproxy/gossip/membership"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
)

// A restarted node finds the others by its snapshot, after a crash and after Leave.
func TestSnapshotFindsTheOthers(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a := start(t, membership.Config{Node: "a", Timing: fastTiming})
	cfg := membership.Config{Node: "b", Timing: fastTiming, Join: []string{a.Addr().String()}, Snapshot: filepath.Join(t.TempDir(), "members")}
	b := start(t, cfg)
	b.waitFor(t, "a=alive b=alive")
	wait := func() {
		eventually(t, "the file names a", testTimeout, func() bool {
			content, _ := os.ReadFile(cfg.Snapshot)
			return strings.Contains(string(content), "alive: a "+a.Addr().String()+"\n")
		})
	}
	wait()
	b.stop()
	cfg.Join = nil
	b = start(t, cfg)
	b.waitFor(t, "a=alive b=alive")
	a.waitFor(t, "a=alive b=alive")
	if err := os.Remove(cfg.Snapshot); err != nil {
		t.Fatal(err)
	}
	c := start(t, membership.Config{Node: "c", Timing: fastTiming, Join: []string{b.Addr().String()}})
	b.waitFor(t, "a=alive b=alive c=alive")
	wait() // a deleted file is written again
	if err := b.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	b.stop()
	a.waitFor(t, "a=alive b=left c=alive")
	b = start(t, cfg)
	b.waitFor(t, "a=alive b=alive c=alive")
	a.waitFor(t, "a=alive b=alive c=alive")

	// If no member of the snapshot answers, Waiting names them.
	b.stop()
	a.stop()
	c.stop()
	b = start(t, cfg)
	eventually(t, "b names the node that it looks for", testTimeout, func() bool { return strings.Contains(b.Waiting(), "a: "+a.Addr().String()) })
}

func TestDamagedSnapshot(t *testing.T) {
	needs.Slow(t)
	t.Parallel()
	a := start(t, membership.Config{Node: "a", Timing: fastTiming})
	noise := make([]byte, 3<<20)
	rnd := rand.New(rand.NewPCG(1, 2))
	for i := range noise {
		noise[i] = byte(rnd.Uint32())
	}
	good := "alive: a " + a.Addr().String() + "\n"
	for name, content := range map[string]string{
		"truncated": good + "alive: other 10.0.0.",
		"garbage":   good + string(noise[:5000]) + "\n",
		"too long":  good + strings.Repeat("alive: x\n", 1<<18),
		"serf's":    "not-alive: z\nclock: 17\n" + good + "event-clock: 99999999999999999999999\nquery-clock: 1\ncoordinate: {}\nleave\n",
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "members")
			if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			b := start(t, membership.Config{Node: "b", Timing: fastTiming, Snapshot: path})
			eventually(t, "b finds a", testTimeout, func() bool { return b.member("a").Status == "alive" })
			if damaged := b.log.count("file of POP addresses is damaged") > 0; damaged == (name == "serf's") {
				t.Errorf("damage logged: %v", damaged)
			}
		})
	}
	for name, path := range map[string]string{"only noise": filepath.Join(t.TempDir(), "noise"), "directory": t.TempDir(), "nowhere": "/nonexistent/members"} {
		t.Run(name, func(t *testing.T) {
			if name == "only noise" {
				if err := os.WriteFile(path, bytes.ReplaceAll(noise, []byte("\n"), nil), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			b := start(t, membership.Config{Node: "b", Timing: fastTiming, Snapshot: path, Join: []string{a.Addr().String()}})
			eventually(t, "b finds a", testTimeout, func() bool { return b.member("a").Status == "alive" })
			if name != "only noise" {
				eventually(t, "b logs the error", testTimeout, func() bool { return b.log.count("cannot save the addresses") > 0 })
			}
		})
	}
}
