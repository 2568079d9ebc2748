package gossip

import (
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/fanout"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// streamRole is the purpose of a stream. It follows from the link modes of both sides:
//
//	roleFullMesh   each side sends what was written at its own POP
//	roleNeighbour  above Config.FanoutLimit: new records are forwarded along the broadcast trees
//	roleDirect     above it, between other POPs: only heads, pulls and direct messages
type streamRole int

const (
	roleFullMesh streamRole = iota
	roleNeighbour
	roleDirect
)

// link holds the role that each side wants for a stream, and the role that follows from both.
// Guarded by Replicator.mu.
type link struct {
	localMode, remoteMode linkMode
	role                  streamRole
	roleKnown             bool      // role has been set
	idleSince             time.Time // since when the peer has not used a stream with roleDirect
}

// nextMode returns the role that this side wants for the stream in a mesh above Config.FanoutLimit.
// chosen means that this POP has chosen the peer as a neighbour, and full that it has enough
// neighbours.
func (l *link) nextMode(chosen, full bool) linkMode {
	switch {
	case chosen:
		return linkChosen
	case l.remoteMode == linkChosen && l.localMode == linkRefused:
		return linkRefused // the peer chooses another neighbour, and asks again later
	case l.remoteMode == linkChosen && l.role != roleNeighbour && full:
		return linkRefused
	}
	return linkOptional
}

// nextRole returns the role that follows from the link modes of both sides, in a mesh above
// Config.FanoutLimit.
func (l *link) nextRole() streamRole {
	switch {
	case l.remoteMode == linkFullMesh:
		return roleFullMesh
	case l.remoteMode == linkUnknown || l.localMode == linkRefused || l.remoteMode == linkRefused || l.localMode != linkChosen && l.remoteMode != linkChosen:
		return roleDirect
	}
	return roleNeighbour
}

// updateRoleLocked updates the role of a stream from the link modes of both sides. It sends this
// side's mode to the peer if it has changed. It does nothing for a replaced stream or nil.
func (m *Replicator) updateRoleLocked(s *stream, now time.Time) {
	if s == nil || !m.isCurrentLocked(s) {
		return
	}
	mode := linkFullMesh
	if m.topology.aboveFanout {
		mode = s.link.nextMode(s.peer.chosen, len(m.topology.trees.Links()) >= fanout.Most(m.topology.popCount))
	}
	if mode != s.link.localMode {
		s.sendControl(appendFrame(nil, kindLink, appendLink(mode)))
	}
	s.link.localMode = mode
	role := roleFullMesh
	if m.topology.aboveFanout {
		role = s.link.nextRole()
	}
	if fullMesh := role == roleFullMesh; m.topology.aboveFanout && fullMesh != s.peer.fullMesh {
		s.peer.fullMesh = fullMesh
		m.requestChoiceLocked()
	}
	if role == s.link.role && s.link.roleKnown {
		return
	}
	if s.link.role == roleNeighbour {
		m.removeNeighbourLocked(s)
	}
	first := !s.link.roleKnown
	s.link.role, s.link.roleKnown = role, true
	switch {
	case role == roleNeighbour:
		m.topology.trees.Up(s.node)
		loops.Wake(s.wakeup)            // to send the stability round
		loops.Wake(m.heartbeats.wakeup) // to request heartbeats
	case role == roleDirect:
		s.link.idleSince = now
		m.requestChoiceLocked()
	case !first: // until now it got this POP's load from neighbours
		s.fullLoadDue.Store(true)
		loops.Wake(s.wakeup)
	}
}

// isCurrentLocked reports whether s is still the stream of a peer in m.peers.
func (m *Replicator) isCurrentLocked(s *stream) bool {
	return m.peers[s.node] == s.peer && s.peer.stream == s
}

// removeNeighbourLocked removes the stream from the broadcast trees. Writes that came only over this
// stream are requested from the other neighbours.
func (m *Replicator) removeNeighbourLocked(s *stream) {
	s.link.role = roleDirect
	for node, origins := range m.topology.trees.Down(s.node) {
		if p := m.peers[node]; p != nil && p.stream != nil {
			p.stream.queueTreeCommand(origins, commandGraft)
		}
	}
}

// handleLink stores the role that the peer wants for the stream, and updates the stream's role.
func (s *stream) handleLink(mode linkMode) error {
	now := time.Now()
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if !s.m.isCurrentLocked(s) {
		return nil
	}
	if s.link.remoteMode = mode; mode == linkRefused {
		s.peer.refusesUntil = now.Add(refusalDuration)
		s.m.requestChoiceLocked()
	}
	s.m.updateRoleLocked(s, now)
	return nil
}
