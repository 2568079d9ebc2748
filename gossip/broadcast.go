package gossip

import (
	"github.com/edgeproxy/edgeproxy/crdt"
)

// forward passes new records on to neighbours in the broadcast tree. It forwards only deltas
// that fit into one frame; neighbours pull larger ones when they learn of the new heads.
func (m *Replicator) forward(s *stream, i inboxItem) {
	singleFrame := !s.deltaContinues
	s.deltaContinues = len(i.delta.Ranges) == 0
	if !singleFrame || len(i.newRanges) == 0 || i.snapshot || i.repair {
		return
	}
	m.mu.Lock()
	targets := m.forwardTargetsLocked(s, i)
	m.mu.Unlock()
	for t, ranges := range targets {
		t.queueDelta(i.delta.RestrictTo(ranges))
	}
}

// trackCopyLocked updates the broadcast trees. It prunes a neighbour that sends writes that this
// POP already has. It grafts a pruned neighbour if that was the first to send a write.
func (m *Replicator) trackCopyLocked(s *stream, origin string, isNew bool) {
	switch {
	case isNew && m.topology.trees.First(origin, s.node):
		s.queueTreeCommand([]string{origin}, commandGraft)
	case !isNew && m.topology.trees.Again(origin, s.node):
		s.queueTreeCommand([]string{origin}, commandPrune)
	}
}

// publishTargetsLocked returns the streams that get local writes.
func (m *Replicator) publishTargetsLocked() []*stream {
	var targets []*stream
	for _, s := range m.streamsLocked() {
		if s.link.role == roleFullMesh {
			targets = append(targets, s)
		}
	}
	if m.topology.aboveFanout {
		for _, node := range m.topology.trees.Targets(nil, m.cfg.Node, "") {
			targets = append(targets, m.peers[node].stream)
		}
	}
	return targets
}

// forwardTargetsLocked returns the streams that get a received delta, with the ranges for each. These
// are the ranges that were new to this POP, for neighbours that want the origin's writes and are
// not known to have them.
func (m *Replicator) forwardTargetsLocked(s *stream, i inboxItem) map[*stream][]crdt.Range {
	if !m.topology.aboveFanout {
		return nil
	}
	targets := map[*stream][]crdt.Range{}
	var nodes []string
	for _, r := range i.newRanges {
		if m.local.heads[r.Origin] < r.To { // not stored: do not claim to have it
			continue
		}
		nodes = m.topology.trees.Targets(nodes[:0], r.Origin.Node, s.node)
		for _, node := range nodes {
			if p := m.peers[node]; p.heads[r.Origin] < r.To {
				targets[p.stream] = append(targets[p.stream], r)
			}
		}
	}
	return targets
}
