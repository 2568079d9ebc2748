package gossip

import (
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// treeCommand asks a neighbour to push the writes of an origin to this POP, or to stop that.
type treeCommand byte

const (
	commandPrune treeCommand = iota
	commandGraft
	commandGraftFull // and send a full heartbeat of the origin
)

// queueTreeCommand queues a command about these origins. For each origin the last command counts, but
// a graft does not replace one that also requests the full heartbeat.
func (s *stream) queueTreeCommand(origins []string, command treeCommand) {
	if len(origins) == 0 {
		return
	}
	s.mu.Lock()
	if s.treeCommands == nil {
		s.treeCommands = map[string]treeCommand{}
	}
	for _, o := range origins {
		if s.treeCommands[o] != commandGraftFull || command == commandPrune {
			s.treeCommands[o] = command
		}
	}
	s.mu.Unlock()
	loops.Wake(s.wakeup)
}

// appendTreeCommandsLocked moves the queued commands to b as frames. The caller holds s.mu.
func (s *stream) appendTreeCommandsLocked(b []byte) []byte {
	var originsOf [commandGraftFull + 1][]string
	for o, command := range s.treeCommands {
		originsOf[command] = append(originsOf[command], o)
	}
	s.treeCommands = nil
	for command, origins := range originsOf {
		slices.Sort(origins)
		for part := range slices.Chunk(origins, maxOriginsPerFrame) {
			if treeCommand(command) == commandPrune {
				b = appendFrame(b, kindPrune, appendOrigins(part))
			} else {
				b = appendFrame(b, kindGraft, graftFrame{fullLoad: treeCommand(command) == commandGraftFull, origins: part}.append)
			}
		}
	}
	return b
}

// handlePrune stops pushing writes of these origins to the peer. The peer gets them earlier from
// other neighbours.
func (s *stream) handlePrune(origins []string) error {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if s.m.isCurrentLocked(s) {
		s.m.topology.trees.Pruned(s.node, origins)
	}
	return nil
}

// handleGraft starts pushing writes of these origins to the peer, and sends it their full heartbeats
// if it asks for them.
func (s *stream) handleGraft(f graftFrame) error {
	s.m.mu.Lock()
	defer s.m.mu.Unlock()
	if !s.m.isCurrentLocked(s) {
		return nil
	}
	s.m.topology.trees.Grafted(s.node, f.origins)
	if f.fullLoad {
		s.m.queueFullHeartbeatsLocked(s, f.origins, time.Now())
	}
	return nil
}
