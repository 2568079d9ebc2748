package peers

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
)

// A POP is lost if it has been silent for a day, and has neither left nor been removed. Nothing waits for it
// any more, but it may be alive behind a partition. Lost POPs have a file of their own, because a
// version before 0.6 would wait for them again.

const (
	maxLost = 64                  // those that were seen last are kept
	lostFor = 90 * 24 * time.Hour // then the address is no longer dialed
)

// loseSilentLocked makes those POPs lost that were last seen before a time.
func (k *Known) loseSilentLocked(before time.Time) {
	for node, e := range k.peers {
		if e.Seen.Before(before) {
			k.lost[node] = peer{Addr: e.Addr, Seen: e.Seen, Description: e.Description}
			delete(k.peers, node)
		}
	}
	maps.DeleteFunc(k.lost, func(_ string, e peer) bool { return before.Sub(e.Seen) > lostFor })
	keepLatest(k.lost, maxLost)
}

// keepLatest deletes all but the n POPs that were seen last.
func keepLatest(peers map[string]peer, n int) {
	for len(peers) > n {
		delete(peers, slices.MinFunc(slices.Collect(maps.Keys(peers)), func(a, b string) int { return peers[a].Seen.Compare(peers[b].Seen) }))
	}
}

// PickLost returns a random lost POP, or false if there is none.
func (k *Known) PickLost() (gossip.Peer, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.lost) == 0 {
		return gossip.Peer{}, false
	}
	node := slices.Collect(maps.Keys(k.lost))[rand.N(len(k.lost))]
	return gossip.Peer{Node: node, Addr: k.lost[node].Addr}, true
}

// SetFound makes a lost POP a known one again. The next Update saves that.
func (k *Known) SetFound(node string, now time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if e, lost := k.lost[node]; lost {
		e.Seen = now.UTC().Round(0)
		k.peers[node] = e
		delete(k.lost, node)
		k.updateNamesLocked()
	}
}
