package gossip

import (
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// announcement holds this POP's heads as a peer knows them, so that only changes are announced.
// Guarded by Replicator.mu.
type announcement struct {
	heads   crdt.VersionVector // that the peer knows this POP has
	at      time.Time          // when heads were last announced
	version uint64             // localHeads.version at the last comparison with heads
	all     bool               // announce all heads next, not just changes

	urgent    bool // a change must not wait for quietFactor
	scheduled bool // runWriter has set its timer for the next announcement
}

// quietFactor prolongs the time between two announcements in a full mesh, if they have only writes of third POPs.
// The peer gets those from their writer, unless that path has just failed.
const quietFactor = 10

// announceOwnLocked is called for local writes. If they are held back, no delta will wake the streams.
func (m *Replicator) announceOwnLocked(heldBack bool) {
	for _, p := range m.peers {
		if s := p.stream; s != nil {
			s.announced.urgent = true
			if heldBack {
				loops.Wake(s.wakeup)
			}
		}
	}
}

// announceChangesLocked wakes the streams whose next announcement is due earlier, now that the heads differ
// from before. A write is urgent for its writer, and for all peers if the writer is not a connected peer.
func (m *Replicator) announceChangesLocked(before crdt.VersionVector, lost bool) {
	writers, forAll := map[string]bool{}, lost
	for o, head := range m.local.heads {
		if before[o] != head {
			writer := m.peers[o.Node]
			isConnected := writer != nil && writer.stream != nil
			writers[o.Node] = true
			forAll = forAll || !isConnected
		}
	}
	for node, p := range m.peers {
		if p.stream == nil {
			continue
		}
		a := &p.stream.announced
		becomesUrgent := !a.urgent && (forAll || writers[node])
		a.urgent = a.urgent || becomesUrgent
		if becomesUrgent || !a.scheduled || !m.isSynced() { // runWriter also notices the end of the first sync
			loops.Wake(p.stream.wakeup)
		}
	}
}

// appendChanges appends the heads that have changed since the last announcement to b. If that was
// less than interval ago, it adds the time for the next one to nextWrite instead.
func (a *announcement) appendChanges(b []byte, local *localHeads, interval time.Duration, now time.Time, nextWrite *earliestTime) []byte {
	if a.all {
		*a = announcement{heads: local.heads.Clone(), at: now, version: local.version}
		return appendFrame(b, kindHeads, headsFrame{complete: true, heads: local.heads}.append)
	}
	if a.version == local.version {
		return b
	}
	if at := a.at.Add(interval); at.After(now) {
		a.scheduled = true
		nextWrite.add(at)
		return b
	}
	changes := crdt.VersionVector{}
	for o, head := range local.heads {
		if a.heads[o] != head {
			changes[o] = head
		}
	}
	for o := range a.heads {
		if _, ok := local.heads[o]; !ok {
			changes[o] = 0
		}
	}
	a.version, a.urgent, a.scheduled = local.version, false, false
	if len(changes) == 0 {
		return b
	}
	a.heads, a.at = local.heads.Clone(), now
	return appendFrame(b, kindHeads, headsFrame{heads: changes}.append)
}

// appendAnnouncement appends this POP's changed heads to b, if it is time for that. They confirm
// the peer's deltas and show the peer which writes it lacks.
func (s *stream) appendAnnouncement(b []byte, now time.Time, nextWrite *earliestTime) []byte {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	interval := s.m.cfg.Ack
	switch s.link.role {
	case roleDirect:
		interval = s.m.cfg.AntiEntropy // it learns of changes from its neighbours
	case roleNeighbour:
		interval *= 5 // under constant writes, announcements would outnumber the deltas
	case roleFullMesh:
		switch {
		case s.announced.urgent:
		case len(b) > 0: // it shares a packet, usually with the load report of each second
			interval *= quietFactor / 2
		default:
			interval *= quietFactor
		}
		if len(b) == 0 {
			interval += s.m.cfg.Gather // a delta may come that takes it along, and saves a packet
		}
	}
	return s.announced.appendChanges(b, &s.m.local, interval, now, nextWrite)
}
