package gossip

import (
	"context"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/fanout"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// topology holds how this POP is connected to the other POPs. Up to Config.FanoutLimit POPs form a
// full mesh. Above it, this POP has links to some neighbours, which carry the broadcast trees.
// Guarded by Replicator.mu.
type topology struct {
	popCount      int  // listed POPs, including this one
	aboveFanout   bool // there are more POPs than Config.FanoutLimit
	trees         *fanout.Trees
	stale         bool      // choose neighbours again now
	chooseAgainAt time.Time // and at this time; zero if there is none
}

// isChoiceDue reports whether neighbours must be chosen now.
func (t *topology) isChoiceDue(now time.Time) bool {
	return t.stale || !t.chooseAgainAt.IsZero() && !now.Before(t.chooseAgainAt)
}

// chooseAgainBy makes this POP choose neighbours again at this time, or earlier.
func (t *topology) chooseAgainBy(at time.Time) {
	if t.chooseAgainAt.IsZero() || at.Before(t.chooseAgainAt) {
		t.chooseAgainAt = at
	}
}

// chooseNeighboursLocked checks whether the mesh is above Config.FanoutLimit, chooses neighbours if
// it is, and decides which peers to dial. It does nothing if nothing has changed. It returns
// when it has to run again, or the zero time if only a change requires that.
func (m *Replicator) chooseNeighboursLocked(now time.Time) (next time.Time) {
	t := &m.topology
	if !t.isChoiceDue(now) {
		return t.chooseAgainAt
	}
	t.stale, t.chooseAgainAt = false, time.Time{}
	candidates := m.neighbourCandidatesLocked(now)
	wasAbove := t.aboveFanout
	t.aboveFanout = t.popCount > m.cfg.FanoutLimit
	if !t.aboveFanout && !wasAbove {
		for _, p := range m.peers {
			p.wantStream = true
		}
		return t.chooseAgainAt
	}
	chosen := map[string]bool{}
	if t.aboveFanout {
		for _, node := range fanout.Choose(m.cfg.Node, candidates) {
			chosen[node] = true
		}
	}
	for node, p := range m.peers {
		neededUntil := p.neededAt.Add(m.cfg.Forget)
		if t.aboveFanout && now.Before(neededUntil) {
			t.chooseAgainBy(neededUntil)
		}
		dial := !t.aboveFanout || p.fullMesh || chosen[node] || now.Before(neededUntil)
		if p.chosen = chosen[node]; p.wantStream != dial {
			p.wantStream = dial
			loops.Wake(p.wakeup)
		}
		m.updateRoleLocked(p.stream, now)
	}
	for _, p := range m.peers { // after all roles are up to date
		if at := m.closeIfIdleLocked(p, now); !at.IsZero() {
			t.chooseAgainBy(at)
		}
	}
	if wasAbove != t.aboveFanout {
		m.heartbeats.restart()
		m.logSizeLocked()
		loops.Wake(m.heartbeats.wakeup)
	}
	return t.chooseAgainAt
}

// logSizeLocked logs that the mesh has crossed Config.FanoutLimit.
func (m *Replicator) logSizeLocked() {
	event := m.log.Info().Bool("overlay", m.topology.aboveFanout).Int("pops", m.topology.popCount)
	if m.topology.aboveFanout {
		event.Msg("the mesh is above fanout_limit: POPs relay row changes for each other and lease the slots of hard limits, no action is needed")
	} else {
		event.Msg("the mesh is within fanout_limit again, no action is needed")
	}
}

// neighbourCandidatesLocked counts the listed POPs and returns those that can be neighbours.
func (m *Replicator) neighbourCandidatesLocked(now time.Time) (candidates []fanout.Peer) {
	m.topology.popCount = 1
	for _, p := range m.peers {
		if !p.listed {
			continue
		}
		m.topology.popCount++
		switch {
		case p.fullMesh: // always connected, and never a neighbour
		case now.Before(p.refusesUntil):
			m.topology.chooseAgainBy(p.refusesUntil)
		default:
			candidates = append(candidates, fanout.Peer{Node: p.node, RTT: p.rtt, Down: p.stream == nil && (p.down || p.err != "")})
		}
	}
	return candidates
}

// closeIfIdleLocked closes the peer's stream if it is direct and neither side has needed it for
// Config.Forget. If it is too early for that, it returns when to check again.
func (m *Replicator) closeIfIdleLocked(p *peer, now time.Time) time.Time {
	s := p.stream
	if s == nil || s.link.role != roleDirect {
		return time.Time{}
	}
	until := s.link.idleSince
	if p.neededAt.After(until) {
		until = p.neededAt
	}
	if until = until.Add(m.cfg.Forget); now.Before(until) {
		return until
	}
	s.close(errIdle)
	return time.Time{}
}

// requestChoiceLocked makes Run choose neighbours again.
func (m *Replicator) requestChoiceLocked() {
	m.topology.stale = true
	loops.Wake(m.wakeup)
}

// connectRandom opens a stream to a random POP that is not a neighbour, in a mesh above
// Config.FanoutLimit. The two exchange heads and pull what they lack. So records arrive even if
// neighbours withhold them or the links do not connect all POPs.
func (m *Replicator) connectRandom(context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.topology.aboveFanout {
		return
	}
	var candidates []string
	for node, p := range m.peers {
		if p.listed && !p.wantStream && !p.down && p.stream == nil {
			candidates = append(candidates, node)
		}
	}
	if slices.Sort(candidates); len(candidates) > 0 {
		m.requestStreamLocked(m.peers[candidates[int(m.cfg.Rand()*float64(len(candidates)))%len(candidates)]], time.Now())
	}
}
