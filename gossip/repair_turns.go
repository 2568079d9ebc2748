package gossip

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops/throttle"
)

// comparisonTurns decides with which peers this POP compares its rows. Guarded by Replicator.mu.
type comparisonTurns struct {
	last       string            // name of the peer that had the last turn
	olderPeers throttle.Throttle // see repairOlderPeersTogether
}

// compareNextPeer starts a comparison with the next peer that has the same heads, if there is one. Peers take turns,
// because a random choice can miss one for any length of time. The turns go by name, from this POP's name on, so that
// not all POPs begin with the same peer.
func (m *Replicator) compareNextPeer(context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	streams := m.comparableStreamsLocked()
	if len(streams) == 0 {
		return
	}
	last, next := cmp.Or(m.comparisons.last, m.cfg.Node), streams[0]
	if i := slices.IndexFunc(streams, func(s *stream) bool { return s.node > last }); i >= 0 {
		next = streams[i]
	}
	m.comparisons.last = next.node
	next.requestComparison()
}

// repairOlderPeersTogether is called when a peer's rows differ from this POP's. If it is a POP before 1.1, comparisons
// with the other such peers start at once. They may share an old copy of a removed row. A repaired one purges the
// tombstone within a minute or so, and would then take the row back from another. A peer whose heads differ at that
// moment is left out. If it keeps the row, its next comparison starts all this again.
//
// These comparisons can find differences that no repair removes, so they start at most twice per Config.Digest.
func (m *Replicator) repairOlderPeersTogether(differing *stream) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if differing.protocol >= protocolKeptTombstones || !m.comparisons.olderPeers.Allow(time.Now(), m.cfg.Digest/2) {
		return
	}
	for _, s := range m.comparableStreamsLocked() {
		if s != differing && s.protocol < protocolKeptTombstones {
			s.requestComparison()
		}
	}
}

// comparableStreamsLocked returns the streams to peers that have the same heads and owe no answer, sorted by name.
func (m *Replicator) comparableStreamsLocked() []*stream {
	return slices.DeleteFunc(m.streamsLocked(), func(s *stream) bool {
		return s.comparison != nil || !maps.Equal(m.local.heads, s.peer.heads)
	})
}

// requestComparison does not block. If the stream has too many jobs, the peer waits for its next turn.
func (s *stream) requestComparison() { _ = s.enqueueJob(job{compare: true}) }
