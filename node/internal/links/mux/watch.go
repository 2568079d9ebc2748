package mux

import (
	"context"
	"errors"
	"math"
	"net"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	watchInterval   = 250 * time.Millisecond // a second for a link without streams
	pingInterval    = 2 * time.Second        // without a frame on a connection
	assumedRTT      = 250 * time.Millisecond // until the first ping is answered
	deadTimeout     = 30 * time.Second       // without an answer; open streams survive an outage of 15 s, as TCP does
	idleTimeout     = time.Minute            // for a link without streams that is not kept open
	replacedTimeout = 2 * time.Second        // the same if there is a newer link

	maxBulkConns    = 12
	bulkIdleTimeout = 30 * time.Second
	// bytesPerConn is the data on its way at which a connection gets another beside it. That is near
	// the 2.7 MB that the largest send buffer of Linux allows by default.
	bytesPerConn = 2200 << 10
)

// activity is what watch knows of a link.
type activity struct {
	rtt         time.Duration
	leastRTT    time.Duration // which a busy processor does not raise
	hasRTT      bool
	silent      bool    // an answer on the main connection is overdue
	sent        int     // bytes of data since lastCheck
	rate        float64 // bytes per second, smoothed
	lastCheck   time.Time
	lastStream  time.Time // when the link last had a stream
	lastBacklog time.Time // when large writes last had to wait
	lastWanted  time.Time // when either side last wanted bulk connections
	lastReturn  time.Time // when idle streams last gave their windows back
	dialling    int       // bulk connections
	nextDial    time.Time // after a bulk connection has failed
	closingIdle bool
}

// measuredRTT takes a lower round trip at once and a higher one slowly, because the ping may have
// waited in a queue.
func (a *activity) measuredRTT(rtt time.Duration) {
	if !a.hasRTT || rtt < a.leastRTT {
		a.leastRTT = rtt
	}
	if a.hasRTT && rtt > a.rtt {
		rtt = a.rtt + min((rtt-a.rtt)/8, a.rtt)
	}
	a.rtt, a.hasRTT = rtt, true
}

// patience returns the time within which a working link answers.
func (a *activity) patience() time.Duration { return time.Second + 4*a.rtt }

// watch checks the link until it ends, and then removes it from its peer.
func (l *link) watch() {
	timer := time.NewTimer(watchInterval)
	defer timer.Stop()
	for {
		select {
		case <-l.ended:
			l.mux.removeLink(l)
			return
		case <-timer.C:
		}
		idleLimit := l.mux.idleLimit(l)
		l.mu.Lock()
		now, wasSilent := time.Now(), l.activity.silent
		l.checkAnswersLocked(now)
		if l.err == nil {
			l.checkBulkLocked(now)
		}
		l.checkIdleLocked(now, idleLimit)
		silent, silence := l.activity.silent, l.silenceLocked(now)
		if l.activity.lastCheck, l.activity.sent = now, 0; len(l.streams) > 0 {
			timer.Reset(watchInterval)
		} else {
			timer.Reset(loops.UntilTick(time.Second))
		}
		l.mu.Unlock()
		if silent != wasSilent {
			l.mux.linkChanged(l.peer)
		}
		if silent || wasSilent {
			l.mux.updateSlots(l, silence)
		}
	}
}

// silenceLocked returns the time since the last frame of the main connection, or 0 unless an answer is overdue.
func (l *link) silenceLocked(now time.Time) time.Duration {
	if !l.activity.silent {
		return 0
	}
	return now.Sub(l.main.lastRead)
}

// checkAnswersLocked pings quiet connections. If the link is silent, the streams that wait to be
// accepted are given up, so that Dial can use another link.
func (l *link) checkAnswersLocked(now time.Time) {
	isOverdue := func(c *linkConn, limit time.Duration) bool { return !c.askedAt.IsZero() && now.Sub(c.askedAt) > limit }
	for _, c := range l.conns {
		if isOverdue(c, deadTimeout) {
			l.endLocked(errSilent)
			return
		}
		if c.askedAt.IsZero() && now.Sub(c.lastRead) >= pingInterval {
			l.pingLocked(c)
		}
	}
	if l.activity.silent = isOverdue(l.main, l.activity.patience()); l.activity.silent {
		for _, s := range l.streams {
			if !s.accepted && !s.onlyOnce && !s.broken {
				s.abortLocked(errSilent)
			}
		}
	}
}

// checkBulkLocked asks for bulk connections if large writes keep waiting, and closes those that
// neither side has wanted for some time.
func (l *link) checkBulkLocked(now time.Time) {
	a := &l.activity
	a.rate = (a.rate + float64(a.sent)/now.Sub(a.lastCheck).Seconds()) / 2
	if len(l.bulk) > 0 {
		if now.Sub(a.lastBacklog) < time.Second {
			l.wantBulkConnsLocked()
		}
		a.lastBacklog = now
		l.warmUpBulkLocked()
	}
	if !l.dialled || now.Sub(a.lastWanted) < bulkIdleTimeout {
		return
	}
	for _, c := range l.conns[1:] {
		if !c.draining {
			c.draining = true
			l.sendLocked(c, signal(signalDrain, 0))
			l.pingLocked(c) // handlePingLocked closes c
			l.main.hasWork.Signal()
		}
	}
}

// wantBulkConnsLocked asks for as many bulk connections as the data on its way needs. With BBR more
// would only fill the queue of the line. Other congestion controls slow down at each lost packet,
// so there the number follows the transfers.
func (l *link) wantBulkConnsLocked() {
	a := &l.activity
	n := 1 + int(a.rate*a.rtt.Seconds()/bytesPerConn)
	if !l.main.hasBBR {
		n = max(n, 2*len(l.bulk))
	}
	if n = min(n, maxBulkConns); l.dialled {
		l.addBulkConnsLocked(n)
	} else {
		l.sendLocked(l.main, signal(signalWant, uint32(n)))
	}
}

// addBulkConnsLocked dials bulk connections in the background until there are n.
func (l *link) addBulkConnsLocked(n int) {
	a := &l.activity
	a.lastWanted = time.Now()
	for ; len(l.conns)-1+a.dialling < n && a.lastWanted.After(a.nextDial); a.dialling++ {
		go func() {
			conn, err := l.dialBulkConn()
			l.mu.Lock()
			defer l.mu.Unlock()
			if a.dialling--; err != nil {
				a.nextDial = time.Now().Add(dialTimeout)
			} else if l.err != nil {
				go conn.Close()
			} else {
				go l.readFrames(l.addConnLocked(conn))
			}
		}()
	}
}

// dialBulkConn opens a connection and waits until the peer has added it to the link. The peer closes
// it instead if another of its processes has taken over.
func (l *link) dialBulkConn() (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
	defer cancel()
	conn, err := l.mux.cfg.Open(ctx, l.peer.name)
	if err != nil {
		return nil, err
	}
	join := signal(signalJoin, l.id)
	_, _ = conn.Write(join.append(nil)) // if it fails, so does the read
	if answer, err := readFirstFrame(conn); err != nil || answer.header != join {
		_ = conn.Close()
		return nil, errors.New("cannot open an extra TCP connection for large transfers: the other POP did not accept the connection")
	}
	return conn, nil
}

// join adds a bulk connection that the peer has dialled. It returns nil if there is no room for it.
func (l *link) join(conn net.Conn) *linkConn {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil || len(l.conns) > 2*maxBulkConns { // some may be about to close
		return nil
	}
	c := l.addConnLocked(conn)
	l.sendLocked(c, signal(signalJoin, l.id))
	return c
}

// checkIdleLocked returns the windows of idle streams, and closes the link if it has no use.
func (l *link) checkIdleLocked(now time.Time, idleLimit time.Duration) {
	a := &l.activity
	if len(l.streams) > 0 {
		a.lastStream = now
	}
	if now.Sub(a.lastReturn) >= time.Second {
		a.lastReturn = now
		for _, s := range l.streams {
			s.returnWindowLocked()
		}
	}
	if l.draining {
		idleLimit = min(idleLimit, idleTimeout)
	}
	if l.dialled && !a.closingIdle && now.Sub(a.lastStream) > idleLimit {
		a.closingIdle = true
		go l.closeIfIdle()
	}
}

// closeIfIdle ends the link unless the peer has opened a stream meanwhile.
func (l *link) closeIfIdle() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.drainLocked(0)
	if l.flushLocked() && len(l.streams) == 0 {
		l.endLocked(errors.New("the link to the other POP was idle and was closed"))
	}
	l.activity.closingIdle = false
}

// idleLimit returns the time for which a link stays open without streams. Only links that this side
// has dialled later count as its replacement, or two POPs that dial at once could close both links.
func (t *Mux) idleLimit(l *link) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	later := l.peer.links[slices.Index(l.peer.links, l)+1:]
	switch {
	case slices.ContainsFunc(later, func(next *link) bool { return (next.dialled || l.outdated) && !next.isWarming() }):
		return replacedTimeout
	case slices.Contains(t.keptOpen, l.peer.name):
		return math.MaxInt64
	}
	return idleTimeout
}
