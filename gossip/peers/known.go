// Package peers stores the other POPs of the mesh across restarts: their last addresses, their
// descriptions and their keys.
//
//	known, err := peers.Open("routing.db.peers", writeFile)
//	err = known.Update(alive, left, now) // after each change of the membership
//	streams.SetPeers(known.List())
//
//	keys := peers.NewKeys(store, log)
//	go keys.Run(ctx)         // saves the keys of new POPs
//	keys.Load(rows)          // of the table pop_keys, after each read
//	err = keys.Verify(hello) // for each peer that connects
//
// The caller reads the membership and decides when a POP is forgotten by name.
//
// It also keeps the expected POPs (roster.go) and the lost ones (lost.go).
package peers

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip"
)

// expectedFor is the time for which a POP that does not answer is expected to come back. Deletes
// that it has not confirmed are kept for that time.
const expectedFor = 24 * time.Hour

// maxKnown is the maximum number of POPs in the file. Those that were seen longest ago
// are removed.
const maxKnown = 4096

// Known are the other POPs of the mesh, kept in a file over restarts. This POP connects to them
// before the membership has found any, and waits for their confirmation before it purges a
// delete. A POP is removed when it leaves, when it is forgotten by name, or when it has not
// answered for a day. In the last case it is lost; see PickLost. Known is safe for concurrent use.
type Known struct {
	// Retention is the time for which a silent POP is expected back. Tests shorten it before the first Update.
	Retention time.Duration

	names atomic.Pointer[[]string]        // sorted keys of peers
	last  atomic.Pointer[map[string]peer] // copy of peers

	mu                  sync.Mutex
	peers               map[string]peer
	lost                map[string]peer
	peersFile, lostFile file
}

// WriteFunc replaces a file atomically by v as JSON.
type WriteFunc func(path string, v any) error

// peer is a POP in the file.
type peer struct {
	Addr string    `json:"addr"` // of its record streams, ip:port
	Seen time.Time `json:"seen"` // when it was last alive
	Description
	Stopped  string `json:"stopped,omitempty"`  // nonce of its last process, if that has reported a clean stop
	Notified string `json:"notified,omitempty"` // nonce of the process of this POP that has reported its own stop there
	Adopted  bool   `json:"adopted,omitempty"`  // this POP has it from a Roster, and has never seen it alive
}

// Description is what a POP has last said about itself. It is zero in a stored file from before 0.4.
type Description struct {
	Gossip netip.AddrPort    `json:"gossip,omitzero"`
	Tags   map[string]string `json:"tags,omitempty"`
}

// Describe sets the description of a POP that is alive. Call Update next, which saves it.
func (k *Known) Describe(node string, d Description) {
	k.mu.Lock()
	defer k.mu.Unlock()
	e := k.peers[node]
	e.Description = d
	k.peers[node] = e
}

// Description returns the description of a POP. It does not wait while the file is written.
func (k *Known) Description(node string) Description { return (*k.last.Load())[node].Description }

// SetStopped records that the process of a POP with this nonce has stopped. The next Update saves it.
func (k *Known) SetStopped(node, nonce string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if e, known := k.peers[node]; known {
		e.Stopped = nonce
		k.peers[node] = e
		k.updateNamesLocked()
	}
}

// SetRunning undoes SetStopped if the nonce is that of another process.
func (k *Known) SetRunning(node, nonce string) {
	if stopped := (*k.last.Load())[node].Stopped; stopped != "" && stopped != nonce {
		k.SetStopped(node, "")
	}
}

// Stopped returns the sorted names of the POPs that have stopped.
func (k *Known) Stopped() []string {
	last := *k.last.Load()
	return slices.DeleteFunc(k.Names(), func(node string) bool { return last[node].Stopped == "" })
}

// SetNotified saves that this POP's process with this nonce reports its stop to these POPs. An empty nonce undoes that.
func (k *Known) SetNotified(nodes []string, nonce string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, node := range nodes {
		if e, known := k.peers[node]; known {
			e.Notified = nonce
			k.peers[node] = e
		}
	}
	return k.saveLocked()
}

// Notified returns the sorted names of the POPs to which a process with another nonce has reported its stop.
func (k *Known) Notified(nonce string) []string {
	last := *k.last.Load()
	return slices.DeleteFunc(k.Names(), func(node string) bool { return last[node].Notified == "" || last[node].Notified == nonce })
}

// Open reads the files. If one is damaged, its POPs are missing and the error is for the log: the
// membership finds the POPs again.
func Open(path string, write WriteFunc) (*Known, error) {
	k := &Known{Retention: expectedFor, peersFile: file{path: path, write: write}, lostFile: file{path: path + ".lost", write: write}}
	var peersErr, lostErr error
	k.peers, peersErr = k.peersFile.load()
	k.lost, lostErr = k.lostFile.load()
	k.extendAfterOutage(time.Now())
	k.updateNamesLocked()
	return k, errors.Join(peersErr, lostErr)
}

// extendAfterOutage prevents that all POPs are removed at once after a long time. In that
// case this POP or the whole mesh was off, and no POP had a chance to answer. So POPs that
// were alive when this POP was last on count as alive until now.
func (k *Known) extendAfterOutage(now time.Time) {
	var lastSeen time.Time
	for _, e := range k.peers {
		if e.Seen.After(lastSeen) {
			lastSeen = e.Seen
		}
	}
	if outage := now.Sub(lastSeen); outage > expectedFor {
		for node, e := range k.peers {
			e.Seen = e.Seen.Add(outage).UTC().Round(0)
			k.peers[node] = e
		}
	}
}

// Update adds the POPs that are alive, removes those that left or have not been alive for long,
// and saves the changes. If it returns an error, the next call tries to save them again.
func (k *Known) Update(alive []gossip.Peer, left []string, now time.Time) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, name := range left {
		delete(k.peers, name)
		delete(k.lost, name)
	}
	k.limitSeenLocked(now)
	accuracy := k.Retention / 24 // of Seen, to avoid a write each second
	for _, p := range alive {
		seen := now.UTC().Round(0)
		if e, ok := k.peers[p.Node]; ok && e.Addr == p.Addr && now.Sub(e.Seen) < accuracy {
			seen = e.Seen
		}
		e := k.peers[p.Node]
		e.Addr, e.Seen, e.Adopted = p.Addr, seen, false
		k.peers[p.Node] = e
		delete(k.lost, p.Node)
	}
	k.loseSilentLocked(now.Add(-k.Retention - accuracy))
	keepLatest(k.peers, maxKnown)
	return k.saveLocked()
}

// limitSeenLocked replaces times in the future by now. They come from a time when this machine's
// clock was ahead, before a restart or before the clock was corrected.
func (k *Known) limitSeenLocked(now time.Time) {
	for node, e := range k.peers {
		if e.Seen.After(now) {
			e.Seen = now.UTC() // with the monotonic clock: now may be wrong, too, and corrected later
			k.peers[node] = e
		}
	}
}

// Remove removes a POP.
func (k *Known) Remove(node string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.peers, node)
	delete(k.lost, node)
	return k.saveLocked()
}

// saveLocked writes the files whose content has changed.
func (k *Known) saveLocked() error {
	k.updateNamesLocked()
	return errors.Join(k.lostFile.save(k.lost), k.peersFile.save(k.peers))
}

// List returns all known POPs as peers to connect to.
func (k *Known) List() []gossip.Peer {
	k.mu.Lock()
	defer k.mu.Unlock()
	var all []gossip.Peer
	for _, node := range slices.Sorted(maps.Keys(k.peers)) {
		all = append(all, gossip.Peer{Node: node, Addr: k.peers[node].Addr})
	}
	return all
}

// Contains reports whether a POP is known. It does not wait while the file is written.
func (k *Known) Contains(node string) bool {
	_, ok := (*k.last.Load())[node]
	return ok
}

// Names returns the names of all known POPs, sorted. It does not wait while the file is written.
func (k *Known) Names() []string { return slices.Clone(*k.names.Load()) }

func (k *Known) updateNamesLocked() {
	k.last.Store(new(maps.Clone(k.peers)))
	k.names.Store(new(slices.Sorted(maps.Keys(k.peers))))
}
