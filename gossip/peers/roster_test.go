package peers_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/peers"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

func acceptAll(string) bool { return true }

func TestRosterKeepsThePOPWithADiskAmongManyEphemeralOnes(t *testing.T) {
	old, next, now := open(t, t.TempDir()+"/peers"), open(t, t.TempDir()+"/peers"), time.Now()
	add := func(name string, tags map[string]string, seen time.Time) {
		old.Describe(name, peers.Description{Tags: tags})
		if err := old.Update([]gossip.Peer{{Node: name, Addr: "192.0.2.1:7947"}}, nil, seen); err != nil {
			t.Fatal(err)
		}
	}
	add("base", nil, now.Add(-time.Hour))
	add("known", nil, now)
	for i := range 140 {
		add(fmt.Sprint("edge-", i), map[string]string{poptags.Ephemeral: "1"}, now)
	}
	add("ended", map[string]string{poptags.Ephemeral: "1"}, now.Add(time.Second))
	old.SetStopped("ended", "nonce")

	next.Adopt(old.Roster([]string{"known"}), acceptAll, now)
	if names := next.Names(); len(names) != 1+128 || !next.Contains("base") || next.Contains("ended") || next.Contains("known") {
		t.Errorf("adopts %d POPs: %v", len(names), names)
	}
}

func TestInvalidEntriesOfARosterAreIgnored(t *testing.T) {
	known, now := open(t, t.TempDir()+"/peers"), time.Now()
	known.Describe("lost-here", peers.Description{})
	known.SetLost("lost-here", now)
	var roster peers.Roster
	err := json.Unmarshal([]byte(`{"expected": {
		"future":    {"addr": "192.0.2.1:7947", "seen": "2999-01-01T00:00:00Z", "notified": "nonce"},
		"lost-here": {"addr": "192.0.2.1:7947"},
		"no-key":    {"addr": "192.0.2.1:7947"},
		"host-name": {"addr": "example.net:7947"},
		"long-tag":  {"addr": "192.0.2.1:7947", "tags": {"region": "`+strings.Repeat("x", 600)+`"}}
	}, "lost": {"far": {"addr": "192.0.2.2:7947"}}}`), &roster)
	if err != nil {
		t.Fatal(err)
	}
	known.Adopt(roster, func(node string) bool { return node != "no-key" }, now)
	if !slices.Equal(known.Names(), []string{"future"}) || !slices.Equal(known.Lost(), []string{"far", "lost-here"}) || len(known.Notified("")) > 0 {
		t.Errorf("expects %v, has lost %v, has notified %v", known.Names(), known.Lost(), known.Notified(""))
	}
	if err := known.Update(nil, nil, now.Add(26*time.Hour)); err != nil || known.Contains("future") {
		t.Errorf("a time in the future has prolonged the day: %v", err)
	}
}
