package replication

import (
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/geo/steering"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
)

func TestLengthOfTheWaitForRows(t *testing.T) {
	const forEver = 100
	ofA, ofThird := crdt.VersionVector{{Node: "a"}: 1}, crdt.VersionVector{{Node: "third"}: 1}
	for name, c := range map[string]struct {
		peers   string // the states of a and b
		view    syncView
		seconds int
	}{
		"restart alone":                {"dead", syncView{hasRows: true}, 5},
		"join with a dead seed":        {"", syncView{joining: true}, 30},
		"rows added during the wait":   {"", syncView{joining: true, hasRows: true}, 5},
		"one peer is dead":             {"ready dead", syncView{hasRows: true}, 0},
		"one peer is far or silent":    {"ready dialed", syncView{hasRows: true}, 2},
		"the only peer may be stale":   {"starting dead", syncView{hasRows: true}, 5},
		"all start together":           {"starting starting", syncView{hasRows: true, heads: ofThird}, 0},
		"all are new, one has rows":    {"starting starting", syncView{joining: true, hasRows: true, heads: ofA}, 0},
		"the seed is still joining":    {"starting", syncView{joining: true, hasRows: true, heads: ofThird}, forEver},
		"the seed serves":              {"ready", syncView{joining: true, hasRows: true, heads: ofThird}, 0},
		"a peer never sends its rows":  {"ready ahead", syncView{hasRows: true}, 30},
		"a long sync or a full disk":   {"ready ahead", syncView{hasRows: true, receiving: true}, forEver},
		"cannot write, and behind":     {"ready ahead", syncView{hasRows: true, paused: true}, forEver},
		"cannot write, but current":    {"ready", syncView{hasRows: true, paused: true}, 0},
		"cannot write, and alone":      {"dead", syncView{hasRows: true, paused: true}, 5},
		"interrupted, and alone":       {"dead", syncView{hasRows: true, interrupted: true}, forEver},
		"interrupted, and then synced": {"ready", syncView{hasRows: true, interrupted: true}, 0},
		"all were interrupted":         {"starting starting", syncView{hasRows: true, interrupted: true, heads: ofA}, 0},
		"the sender is still away":     {"starting", syncView{hasRows: true, interrupted: true, heads: ofThird, startHeads: ofThird}, forEver},
		"a peer never gives its state": {"ready", syncView{joining: true, awaitedPeer: "a", lacksState: true}, 30},
		"the state is lost on its way": {"ready", syncView{joining: true, lacksState: true}, 30},
		"the same after a restart":     {"ready", syncView{hasRows: true, lacksState: true}, 5},
		"first rows, the peer is dead": {"dead", syncView{joining: true, hasRows: true, heads: ofA, startHeads: ofA}, 5},
	} {
		v := c.view
		v.pops = &poplist.List{}
		for i, state := range strings.Fields(c.peers) {
			p := gossip.PeerStatus{Node: string(rune('a' + i))}
			switch state {
			case "dead":
				p.Err = "connection refused"
			case "ahead":
				p.Heads = ofThird
				fallthrough
			case "ready", "starting":
				p.Connected = true
				v.pops.Alive = append(v.pops.Alive, poplist.POP{Name: p.Node, Alive: true, State: steering.State(state)})
			}
			v.peers, v.pops.Peers = append(v.peers, p), v.pops.Alive
		}
		var first firstSync
		for v.age < forEver*time.Second && first.waitsFor(v) != "" {
			v.age += announceTime
		}
		if int(v.age.Seconds()) != c.seconds {
			t.Errorf("%s: waits %s, want %d s", name, v.age, c.seconds)
		}
	}
}

func TestNoWaitForWritesThatThePeerHasGivenUp(t *testing.T) {
	a := []poplist.POP{{Name: "a", Alive: true, State: steering.Ready}}
	v := syncView{joining: true, hasRows: true, pops: &poplist.List{Alive: a, Peers: a}, heads: crdt.VersionVector{{Node: "a", Epoch: 2}: 3}}
	v.peers = []gossip.PeerStatus{{Node: "a", Connected: true, Heads: crdt.VersionVector{{Node: "a", Epoch: 1}: 3}}}
	var first firstSync
	for ; v.age < 2*announceTime; v.age += announceTime / 2 {
		if first.waitsFor(v) == "" {
			t.Fatal("serves without the writes that the peer has announced")
		}
	}
	v.peers[0].Heads = crdt.VersionVector{{Node: "a", Epoch: 2}: 4}
	if first.waitsFor(v) == "" {
		t.Fatal("serves without the writes that have replaced them")
	}
	v.heads = v.peers[0].Heads
	if reason := first.waitsFor(v); reason != "" {
		t.Errorf("has all that the peer has, but: %s", reason)
	}
}

func TestTransferHoldsRoutingOnlyWhileItChangesRows(t *testing.T) {
	ofA, ofB, now := crdt.VersionVector{{Node: "a"}: 1}, crdt.VersionVector{{Node: "b"}: 1}, time.Now()
	changed := crdt.Applied{Changed: make([]crdt.Record, 1)}
	var none *transfer
	both := none.withPart(ofA).afterPart(changed, now).withPart(ofB).afterPart(changed, now)
	if !both.isActive(ofB, now) {
		t.Error("the last part of one sender has ended the transfer of another")
	}
	if both.isWithdrawn(ofB, []gossip.PeerStatus{{Heads: ofA}}) || !both.isWithdrawn(ofB, []gossip.PeerStatus{{Heads: ofB}}) {
		t.Error("the transfer must last exactly as long as a peer has the missing writes")
	}
	later := now.Add(syncTimeout)
	if both.withPart(ofA).afterPart(crdt.Applied{}, later).isActive(ofB, later) {
		t.Error("a part that is repeated or cannot be stored has prolonged the transfer")
	}
}

func TestPausedPOPStaysClosedIfThePeerWithNewerRowsIsGone(t *testing.T) {
	v := syncView{hasRows: true, paused: true, pops: &poplist.List{}}
	v.peers = []gossip.PeerStatus{{Node: "a", Connected: true, Heads: crdt.VersionVector{{Node: "a"}: 1}}}
	var first firstSync
	first.waitsFor(v)
	if v.peers, v.age = nil, time.Hour; first.waitsFor(v) == "" {
		t.Error("serves without the rows that it knows of")
	}
}
