package peers

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poptags"
)

// A POP is lost if it has been silent for a day, and has neither left nor been removed. Nothing waits for it
// any more, but it may be alive behind a partition. Lost POPs have a file of their own.
// An ephemeral POP can be lost earlier. Most of those never return,
// so they take neither the room nor the calls of the others.

const (
	maxLost = 64                  // of each kind; those that were seen last are kept
	lostFor = 90 * 24 * time.Hour // then the address is no longer dialed
)

// loseSilentLocked makes those POPs lost that were last seen before a time.
func (k *Known) loseSilentLocked(before time.Time) {
	for node, e := range k.peers {
		if e.Seen.Before(before) {
			k.loseLocked(node, e.Seen)
		}
	}
	maps.DeleteFunc(k.lost, func(_ string, e peer) bool { return before.Sub(e.Seen) > lostFor })
	k.lost = latestOfEachKind(k.lost, maxLost)
}

// latestOfEachKind returns the n ephemeral POPs and the n others that were seen last.
func latestOfEachKind(peers map[string]peer, n int) map[string]peer {
	latest := map[string]peer{}
	for _, kind := range byKind(peers) {
		keepLatest(kind, n)
		maps.Copy(latest, kind)
	}
	return latest
}

func (k *Known) loseLocked(node string, seen time.Time) {
	if e, known := k.peers[node]; known {
		k.lost[node] = peer{Addr: e.Addr, Seen: seen, Description: e.Description, Adopted: e.Adopted}
		delete(k.peers, node)
	}
}

// byKind returns POPs in up to two groups, none of them empty: the ephemeral ones and the others.
func byKind(peers map[string]peer) []map[string]peer {
	ephemeral, lasting := map[string]peer{}, map[string]peer{}
	for node, e := range peers {
		if poptags.IsEphemeral(e.Tags) {
			ephemeral[node] = e
		} else {
			lasting[node] = e
		}
	}
	return slices.DeleteFunc([]map[string]peer{ephemeral, lasting}, func(kind map[string]peer) bool { return len(kind) == 0 })
}

// SetLost makes a known POP a lost one before its day is over. The next Update saves that.
func (k *Known) SetLost(node string, seen time.Time) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.loseLocked(node, seen.UTC().Round(0))
	k.updateNamesLocked()
}

// Lost returns the names of the lost POPs.
func (k *Known) Lost() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Sorted(maps.Keys(k.lost))
}

// LostWithDisk returns the names of the lost POPs that are not ephemeral, sorted. They may return with changes of their own.
func (k *Known) LostWithDisk() (names []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for node, e := range k.lost {
		if !poptags.IsEphemeral(e.Tags) {
			names = append(names, node)
		}
	}
	slices.Sort(names)
	return names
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
	kinds := byKind(k.lost)
	kind := kinds[rand.N(len(kinds))]
	node := slices.Collect(maps.Keys(kind))[rand.N(len(kind))]
	return gossip.Peer{Node: node, Addr: k.lost[node].Addr}, true
}

// IsStranger reports whether this POP knows a lost one only from a Roster. That POP then lacks this one's key.
func (k *Known) IsStranger(node string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.lost[node].Adopted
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
