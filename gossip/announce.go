package gossip

import (
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
)

// announcement holds this POP's heads as a peer knows them, so that only changes are announced.
// Guarded by Replicator.mu.
type announcement struct {
	heads   crdt.VersionVector // that the peer knows this POP has
	at      time.Time          // when heads were last announced
	version uint64             // localHeads.version at the last comparison with heads
	all     bool               // announce all heads next, not just changes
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
	a.version = local.version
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
		if len(b) == 0 {
			interval += s.m.cfg.Gather // a delta may come that takes it along, and saves a packet
		}
	}
	return s.announced.appendChanges(b, &s.m.local, interval, now, nextWrite)
}
