package gossip

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A POP learns from its peers that it is behind NAT. If a peer has dialed the stream, this POP tries once to
// dial the peer too, and tells it if that fails. It then tries again at intervals.

const (
	undialableKey = "undialable" // of a direct message with "true" or "false"
	natRetryPause = time.Second  // in the place of maxRetryPause, if the peer cannot dial this POP
)

// natState says which of two POPs cannot dial the other. Guarded by Replicator.mu.
type natState struct {
	undialable     bool // this POP cannot dial the peer
	selfUndialable bool // the peer cannot dial this POP

	tested  *stream // the last one for which this POP has dialed
	retryAt time.Time
}

// watchNATLocked starts the dials that are due, and reports whether a live peer cannot dial this POP. Such a
// POP keeps a stream to every peer, also above Config.FanoutLimit.
func (m *Replicator) watchNATLocked(ctx context.Context, wg *sync.WaitGroup) (behindNAT bool) {
	now := time.Now()
	for _, p := range m.peers {
		behindNAT = behindNAT || p.nat.selfUndialable && p.listed && !p.down
		if m.behindNAT && p.listed {
			m.requestStreamLocked(p, now)
		}
		s, addr, known := p.stream, p.addr, p.nat.undialable
		if s != nil && s.via == "" && p.dialsBack && addr != "" && (s != p.nat.tested && !s.dialed || known && now.After(p.nat.retryAt)) {
			p.nat.tested, p.nat.retryAt = s, now.Add(directInterval)
			wg.Go(func() { m.testDial(ctx, s, addr, known) })
		}
	}
	return behindNAT
}

// testDial dials the peer of a stream, and tells it the result: also a success, because this POP may have said the
// opposite before a restart. If the last dial has failed, it says so first, because the peer may have restarted.
func (m *Replicator) testDial(ctx context.Context, s *stream, addr string, failedBefore bool) {
	if failedBefore {
		s.reportDial(true)
	}
	dialing, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	r := m.dialPath(dialing, s.node, addr, "")
	r.discard()
	failed := r.err != nil
	if failed && failedBefore {
		return
	}
	undialable := failed && s.probe(ctx) // a peer that is gone is not behind NAT
	m.mu.Lock()
	if s.peer.nat.undialable = undialable; failed && !undialable {
		s.peer.nat.tested = nil
	}
	m.mu.Unlock()
	s.reportDial(undialable)
}

func (s *stream) reportDial(undialable bool) {
	s.sendMessage(DirectMessage{Key: undialableKey, Body: strconv.AppendBool(nil, undialable)})
}

// handleNATMessage handles the direct messages of this file and of dial_back.go. It returns false for others.
func (s *stream) handleNATMessage(msg DirectMessage) bool {
	if token, ok := strings.CutPrefix(msg.Key, dialBackKey); ok {
		select {
		case s.m.dialBacks <- dialBackRequest{s.node, token}:
		default: // the peer's wait ends with an error
		}
		return true
	}
	if msg.Key == undialableKey {
		s.m.mu.Lock()
		defer s.m.mu.Unlock()
		s.peer.nat.selfUndialable = string(msg.Body) == "true"
	}
	return msg.Key == undialableKey
}
