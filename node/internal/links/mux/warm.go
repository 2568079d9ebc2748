package mux

import (
	"slices"
	"time"

	"golang.org/x/time/rate"
)

// A new TCP connection needs seven round trips for its first megabyte. BBR remembers the rate that it has reached
// through any pause, so a connection can reach it with padding before a client needs it.
const (
	warmBytes        = 2 << 20   // of padding in the direction of answers, after which 1 MB takes half a round trip
	warmRequestBytes = 256 << 10 // of padding in the direction of requests
	warmRoundTrips   = 10        // after which a warm-up ends; a line that needs more is full

	// minLongRTT is the round trip from which a line is long. On a shorter one, a cold connection costs little.
	minLongRTT = 5 * time.Millisecond

	// The padding of all new links together is limited, however many POPs there are. So is that of bulk connections.
	warmBudget        = 32 << 20 // bytes at once
	warmBudgetPerHour = 12 << 20
)

// BBR measures the round trip anew after bbrRTTLifetime. That is free if the first write after a pause fills a packet.
// Otherwise BBR sends only four packets per round trip for 200 ms, just when a page begins.
const (
	bbrRTTLifetime = 10500 * time.Millisecond // with a margin
	fullPacket     = 1500                     // bytes
)

var zeros [maxPiece]byte

func newWarmBudget() *rate.Limiter {
	return rate.NewLimiter(rate.Limit(warmBudgetPerHour/time.Hour.Seconds()), warmBudget)
}

// warmUp is the padding of one connection.
type warmUp struct {
	wanted     int // bytes
	planned    int // the part of wanted that was decided on; that waits for the first round trip
	left       int // bytes still to send
	ends       time.Time
	lastFilled time.Time // when fillPacketLocked last padded a write
}

// KeepWarm warms up the present and future links with these peers, until a call leaves the peer out. Name only the few
// that have backends for this POP: each link costs 2.25 MB.
func (t *Mux) KeepWarm(peers []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.keptWarm = slices.Clone(peers)
	for _, name := range peers {
		if p := t.peers[name]; p != nil && len(p.links) > 0 {
			p.links[len(p.links)-1].askForWarmUp()
		}
	}
}

// PeersWithoutBBR returns the peers with a link on a long line for which this POP's kernel has refused BBR.
func (t *Mux) PeersWithoutBBR() (peers []string) {
	for _, l := range t.allLinks() {
		l.mu.Lock()
		if l.isLongLocked() && !l.main.hasBBR {
			peers = append(peers, l.peer.name)
		}
		l.mu.Unlock()
	}
	slices.Sort(peers)
	return slices.Compact(peers)
}

func (l *link) isLongLocked() bool { return l.activity.hasRTT && l.activity.leastRTT >= minLongRTT }

// askForWarmUp warms up both directions of the main connection, once.
func (l *link) askForWarmUp() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.askedForWarmUp {
		l.askedForWarmUp = true
		l.sendLocked(l.main, signal(signalWarm, 0))
		l.warmUpLocked(l.main, warmRequestBytes)
	}
}

// isWarming reports whether the warm-up of the main connection has yet to end.
func (l *link) isWarming() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := &l.main.warmUp
	return w.planned < w.wanted || time.Now().Before(w.ends)
}

// doubt asks whether the link still works, because its path may have failed.
func (l *link) doubt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outdatedAt = time.Now()
	l.pingLocked(l.main)
}

// isInDoubt reports whether nothing has arrived since doubt. A cold link is then the better one.
func (l *link) isInDoubt() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.main.lastRead.After(l.outdatedAt)
}

// warmUpLocked raises the padding of c to bytes in all. It must be called again when the round trip is known.
func (l *link) warmUpLocked(c *linkConn, bytes int) {
	w := &c.warmUp
	if w.wanted = max(w.wanted, bytes); w.planned == w.wanted || !l.activity.hasRTT {
		return
	}
	more, now := w.wanted-w.planned, time.Now()
	w.planned = w.wanted
	c.hasWork.Signal()
	if !l.isLongLocked() {
		c.isCold = false
		return
	}
	w.ends = now.Add(warmRoundTrips * l.activity.rtt) // also without BBR, because the peer may have it
	budget := l.mux.bulkWarmBudget
	if c == l.main {
		budget = l.mux.warmBudget
	}
	if c.hasBBR && budget.AllowN(now, more) {
		w.left += more
	} else {
		c.isCold = false
	}
}

// warmUpBulkLocked warms up the cold bulk connections if large writes wait in this direction.
func (l *link) warmUpBulkLocked() {
	for _, c := range l.conns {
		if c.isCold && len(l.bulk) > 0 {
			l.warmUpLocked(c, warmBytes)
		}
	}
}

// padLocked returns the next write of c, given the frames that wait. Padding for a warm-up comes only if none do.
func (l *link) padLocked(c *linkConn, batch []byte) []byte {
	w := &c.warmUp
	if len(batch) > 0 {
		return l.fillPacketLocked(c, batch)
	}
	if w.left == 0 {
		return batch
	}
	n := min(w.left, maxPiece)
	if w.left -= n; w.left == 0 || c.draining || l.draining || time.Now().After(w.ends) {
		w.left, c.isCold = 0, false
	}
	return appendPadding(batch, n)
}

// fillPacketLocked pads a short write to a full packet: at most once a second, and a ping only as often as BBR needs it.
func (l *link) fillPacketLocked(c *linkConn, batch []byte) []byte {
	if len(batch) >= fullPacket || !c.hasBBR || !l.isLongLocked() {
		return batch
	}
	w, pause := &c.warmUp, time.Second
	if isPing := len(batch) == headerSize && batch[1] == typePing; isPing && w.wanted == 0 {
		return batch
	} else if isPing {
		pause = bbrRTTLifetime
	}
	if time.Since(w.lastFilled) < pause {
		return batch
	}
	w.lastFilled = time.Now()
	return appendPadding(batch, fullPacket-len(batch))
}

// appendPadding appends a frame with n bytes that the peer discards.
func appendPadding(b []byte, n int) []byte {
	return append(header{kind: typeData, value: uint32(n)}.append(b), zeros[:n]...)
}
