package mux

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

const (
	dialTimeout   = 10 * time.Second
	redialAfter   = 2 * time.Second // a dial that takes longer gets another beside it, and one that has failed is repeated
	expectTimeout = 3 * time.Second // clients wait for a link that the peer is about to dial, also if their own dial fails
)

// peer is another POP. Mux.mu guards its fields, except for name and expectedUntil.
type peer struct {
	name          string
	links         []*link       // the oldest first
	lastDial      *dialAttempt  // nil before the first
	changed       chan struct{} // closed and replaced when there may be a new link, or a dial has ended
	expectedUntil atomic.Pointer[time.Time]
}

// dialAttempt is one attempt to open a link. All clients that wait share it.
type dialAttempt struct {
	began time.Time
	ended bool
	err   error
}

func (p *peer) expectLink() { p.expectedUntil.Store(new(time.Now().Add(expectTimeout))) }

func (p *peer) isLinkExpected() bool {
	until := p.expectedUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// bestLinkLocked returns the newest link that takes streams, or nil. It returns one that is still warming up or in doubt
// only if there is no other.
func (p *peer) bestLinkLocked() (best *link) {
	for _, l := range slices.Backward(p.links) {
		if !l.canOpen() {
			continue
		}
		if !l.isWarming() && !l.isInDoubt() {
			return l
		}
		best = cmp.Or(best, l)
	}
	return best
}

func (p *peer) wakeClientsLocked() {
	close(p.changed)
	p.changed = make(chan struct{})
}

// linkChanged is called when a link of p has begun or ceased to take streams.
func (t *Mux) linkChanged(p *peer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p.wakeClientsLocked()
	if t.peers[p.name] == p && slices.Contains(t.keptOpen, p.name) {
		t.refreshLocked(p)
	}
}

func (t *Mux) peerLocked(name string) *peer {
	if t.peers[name] == nil {
		t.peers[name] = &peer{name: name, changed: make(chan struct{})}
		if t.keptOpen != nil { // the peer keeps links open too; behind NAT its own is the only one
			t.peers[name].expectLink()
		}
	}
	return t.peers[name]
}

// KeepOpen dials a link in the background to each of these peers that has no working one, and keeps
// such links open without clients until a call leaves the peer out. Call it about once a second: it
// also repeats dials that have failed.
func (t *Mux) KeepOpen(peers []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.keptOpen = append([]string{}, peers...)
	for _, name := range peers {
		t.refreshLocked(t.peerLocked(name))
	}
}

// Renew replaces the links with a peer, because the path to it has changed. It does not wait. The old
// links get new clients only until a new one is warm, and close after their last client.
func (t *Mux) Renew(peer string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peerLocked(peer)
	for _, l := range p.links {
		l.outdated = true
		l.doubt()
	}
	if p.lastDial = nil; len(p.links) > 0 && !t.retired {
		t.dialLocked(p)
	}
}

// LinkID returns a number for the link that a new client of a peer would get, or 0 if there is none. A
// caller that keeps connections for later requests stops using them when it changes, so that the old link can end.
func (t *Mux) LinkID(peer string) uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[peer]; p != nil {
		if l := p.bestLinkLocked(); l != nil {
			return l.id
		}
	}
	return 0
}

// refreshLocked dials a link in the background if p has none that is good, unless it has just tried.
func (t *Mux) refreshLocked(p *peer) {
	if t.retired || slices.ContainsFunc(p.links, func(l *link) bool { return !l.outdated && l.canOpen() }) {
		return
	}
	pause := watchInterval
	if p.lastDial != nil && p.lastDial.err != nil && !p.isLinkExpected() {
		pause = redialAfter
	}
	if p.lastDial == nil || time.Since(p.lastDial.began) >= pause {
		t.dialLocked(p)
	}
}

// awaitLink returns a link that takes streams. If there is none, it dials one, and takes the first
// that either side opens.
func (t *Mux) awaitLink(ctx context.Context, name string) (*link, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peerLocked(name)
	var attempt *dialAttempt
	for ctx.Err() == nil {
		if l := p.bestLinkLocked(); l != nil {
			if l.outdated {
				t.refreshLocked(p)
			}
			return l, nil
		}
		var retry <-chan time.Time
		switch {
		case attempt == nil:
			attempt = t.dialLocked(p)
		case attempt.ended && !p.isLinkExpected():
			return nil, cmp.Or(attempt.err, dialer.ErrLinkEnded)
		case attempt.ended:
			retry = time.After(watchInterval)
		}
		changed := p.changed
		t.mu.Unlock()
		select {
		case <-changed:
		case <-retry:
			attempt = nil
		case <-ctx.Done():
		}
		t.mu.Lock()
	}
	return nil, ctx.Err()
}

// dialLocked dials a link in the background, unless a recent attempt is still running.
func (t *Mux) dialLocked(p *peer) *dialAttempt {
	if last := p.lastDial; last != nil && !last.ended && time.Since(last.began) < redialAfter {
		return last
	}
	attempt := &dialAttempt{began: time.Now()}
	p.lastDial = attempt
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
		defer cancel()
		conn, err := t.cfg.Open(ctx, p.name)
		t.mu.Lock()
		defer t.mu.Unlock()
		if err == nil && t.peers[p.name] != p { // Close or Keep was called
			go conn.Close()
			err = net.ErrClosed
		} else if err == nil {
			l := t.addLinkLocked(p, conn, rand.Uint32(), true)
			go l.readFrames(l.main)
		}
		attempt.ended, attempt.err = true, err
		p.wakeClientsLocked()
	}()
	return attempt
}

func (t *Mux) addLinkLocked(p *peer, conn net.Conn, id uint32, dialled bool) *link {
	l := newLink(t, p, conn, id, dialled)
	p.links = append(p.links, l)
	p.expectedUntil.Store(nil)
	if t.retired {
		l.announceRetirement()
	} else if slices.Contains(t.keptWarm, p.name) {
		l.askForWarmUp()
	}
	t.log.Debug().Str("peer", p.name).Bool("dialled", dialled).Msg("link opened between this POP and another POP")
	return l
}

func (t *Mux) removeLink(l *link) {
	t.log.Debug().Err(l.err).Str("peer", l.peer.name).Msg("link closed between this POP and another POP")
	defer t.linkChanged(l.peer)
	t.mu.Lock()
	defer t.mu.Unlock()
	l.peer.links = slices.DeleteFunc(l.peer.links, func(other *link) bool { return other == l })
}

func (t *Mux) allLinks() (all []*link) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.peers {
		all = append(all, p.links...)
	}
	return all
}

// Serve serves a connection that a peer has opened with its Config.Open. It takes ownership of conn,
// and returns when conn has ended.
func (t *Mux) Serve(peer string, conn net.Conn) {
	l, c, err := t.accept(peer, conn)
	if err != nil {
		t.log.Debug().Err(err).Str("peer", peer).Msg("cannot accept a link from another POP")
		_ = conn.Close()
		return
	}
	l.readFrames(c)
}

// accept makes conn a new link or a bulk connection, as its first frame says.
func (t *Mux) accept(name string, conn net.Conn) (*link, *linkConn, error) {
	if t.memory.isFull() {
		return nil, nil, errMemory
	}
	t.memory.used.Add(connCost)
	defer t.memory.used.Add(-connCost)
	first, err := readFirstFrame(conn)
	if err != nil {
		return nil, nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peerLocked(name)
	if !first.isSignal(signalJoin) {
		l := t.addLinkLocked(p, conn, first.value, false)
		if err := l.handle(l.main, first); err != nil {
			l.end(err)
		}
		p.wakeClientsLocked()
		return l, l.main, nil
	}
	if i := slices.IndexFunc(p.links, func(l *link) bool { return l.id == first.value && !l.dialled }); i >= 0 {
		if c := p.links[i].join(conn); c != nil {
			return p.links[i], c, nil
		}
	}
	return nil, nil, errors.New("the other POP tried to add an extra TCP connection to a link, but the link no longer exists or is full")
}

func readFirstFrame(conn net.Conn) (frame, error) {
	_ = conn.SetReadDeadline(time.Now().Add(dialTimeout))
	defer conn.SetReadDeadline(time.Time{})
	return readFrame(conn, new([headerSize]byte))
}
