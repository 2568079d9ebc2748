package mux

import (
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/sys"
	"github.com/edgeproxy/edgeproxy/proxy/dialer"
)

const (
	lastStreamID = math.MaxUint32 - 2

	maxUnsent     = 32 << 10  // bytes that wait in a socket
	maxUnsentBulk = 128 << 10 // the same for a bulk connection that rarely stalls
)

var errSilent = errors.New("the other POP does not answer on the link")

// link is the connections between this process and one process of a peer, with their streams.
//
// The main connection carries small writes and all that controls the streams. Bulk connections
// carry large writes. If one connection breaks, the link ends, because data may be lost.
type link struct {
	mux     *Mux
	peer    *peer
	id      uint32 // chosen by the side that has dialled
	dialled bool   // by this side
	main    *linkConn
	ended   chan struct{}

	outdated   bool      // set by Renew; Mux.mu guards it
	isLost     bool      // its clients hold no slots, see updateSlots; Mux.mu guards it
	outdatedAt time.Time // when Renew asked whether the link still works; mu guards it

	mu             sync.Mutex  // also guards the connections and the streams
	conns          []*linkConn // main, then the bulk connections
	streams        map[uint32]*stream
	quick, bulk    []*stream // streams with pieces to send, in the order of their turns
	nextID         uint32
	memory         int  // this link's part of Mux.memory
	draining       bool // this side opens no more streams
	closing        bool // this side serves no more streams
	askedForWarmUp bool // this side has sent signalWarm
	activity       activity
	progress       sync.Cond // for flushLocked
	err            error     // why the link has ended
}

// linkConn is one connection of a link.
type linkConn struct {
	net.Conn
	hasBBR    bool
	batchSize int // bytes after which a write takes no further piece

	warmUp    warmUp
	isCold    bool      // a bulk connection that takes no data before its warm-up has ended
	control   []byte    // frames that are sent before any data
	hasWork   sync.Cond // wakes writeFrames
	draining  bool      // a bulk connection that takes no more data
	mayEnd    bool      // all its data has arrived, or the peer checks that
	lastRead  time.Time
	askedAt   time.Time // of the oldest frame since lastRead that the peer must answer; zero if none
	pingedAt  time.Time
	pings     uint32 // number of the last ping
	pingsDone uint32 // number of the last ping that was answered
}

// newLink returns a link whose main connection is conn. It sends its hello; the caller starts to
// read.
func newLink(t *Mux, p *peer, conn net.Conn, id uint32, dialled bool) *link {
	l := &link{
		mux: t, peer: p, id: id, dialled: dialled, nextID: 2, streams: map[uint32]*stream{},
		ended:    make(chan struct{}),
		activity: activity{rtt: assumedRTT, lastStream: time.Now(), lastCheck: time.Now()},
	}
	if dialled {
		l.nextID = 1
	}
	l.progress.L = &l.mu
	l.mu.Lock()
	defer l.mu.Unlock()
	l.main = l.addConnLocked(conn)
	l.sendLocked(l.main, signal(signalHello, id))
	l.pingLocked(l.main)
	go l.watch()
	return l
}

// addConnLocked adds a connection and starts to write to it.
func (l *link) addConnLocked(conn net.Conn) *linkConn {
	c := &linkConn{Conn: conn, batchSize: maxPiece, lastRead: time.Now()}
	isBulk := l.main != nil
	isLocal := isBulk && l.activity.rtt < sys.LocalRTT
	if c.hasBBR = !isLocal && l.mux.preferBBR(conn); isLocal || isBulk && c.hasBBR {
		c.batchSize = maxWrite
		sys.LimitUnsent(conn, maxUnsentBulk)
	} else {
		sys.LimitUnsent(conn, maxUnsent)
	}
	c.hasWork.L, c.isCold = &l.mu, isBulk && c.hasBBR && l.isLongLocked()
	l.conns = append(l.conns, c)
	l.warmUpBulkLocked()
	l.chargeLocked(connCost)
	go l.writeFrames(c)
	return c
}

// dropConnLocked closes a connection.
func (l *link) dropConnLocked(c *linkConn) {
	if i := slices.Index(l.conns, c); i >= 0 {
		l.conns = slices.Delete(l.conns, i, i+1)
		l.chargeLocked(-connCost - controlCost*len(c.control))
		c.control = nil
		c.hasWork.Signal()
		go c.Close() // TLS may wait for room for its last record
	}
}

// canOpen reports whether the link should get a new stream.
func (l *link) canOpen() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err == nil && !l.draining && !l.activity.silent
}

// open opens a stream that begins with request. It returns errTakenOver if the link takes no more
// streams.
func (l *link) open(request []byte) (*stream, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil || l.draining {
		return nil, errTakenOver
	}
	s := l.addStreamLocked(l.nextID)
	l.sendLocked(l.main, header{kind: typeWindow, flags: flagSYN, stream: s.id})
	l.main.expectAnswer()
	s.queueDataLocked(request)
	if l.nextID += 2; l.nextID >= lastStreamID {
		l.drainLocked(willRedial)
		l.peer.expectLink() // this side may be unable to dial
	}
	return s, nil
}

// drainLocked makes both sides open no more streams.
func (l *link) drainLocked(value uint32) {
	l.draining = true
	l.sendLocked(l.main, signal(signalDrain, value))
}

// flushLocked waits until the peer has received all that was written, and this side all that the
// peer has sent before. It returns false if the link has ended. It unlocks the link while it waits.
func (l *link) flushLocked() bool {
	for l.err == nil && len(l.quick)+len(l.bulk) > 0 {
		l.progress.Wait()
	}
	conns := slices.Clone(l.conns)
	for _, c := range conns {
		l.pingLocked(c)
	}
	for _, c := range conns {
		for ping := c.pings; c.pingsDone < ping && slices.Contains(l.conns, c); {
			l.progress.Wait()
		}
	}
	return l.err == nil
}

const flushTimeout = 5 * time.Second

// close ends the link when the peer has received all that was written, or after flushTimeout.
func (l *link) close() {
	defer time.AfterFunc(flushTimeout, func() { l.end(net.ErrClosed) }).Stop()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closing = true
	for _, s := range l.streams {
		s.out.failLocked(dialer.ErrLinkEnded)
	}
	l.drainLocked(0)
	if !l.activity.silent || time.Since(l.activity.lastStream) < flushTimeout {
		l.flushLocked()
	}
	if len(l.streams) > 0 { // requests that have crossed the signal get their refusal
		l.flushLocked()
	}
	l.endLocked(net.ErrClosed)
}

func (l *link) end(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.endLocked(why)
}

// endLocked closes the connections. A stream whose data is complete can still be read.
func (l *link) endLocked(why error) {
	if l.err != nil {
		return
	}
	l.err = fmt.Errorf("%w: %s", dialer.ErrLinkEnded, why.Error()) // not wrapped: io.EOF must not pass for the end of a stream
	for len(l.conns) > 0 {
		l.dropConnLocked(l.conns[0])
	}
	for _, s := range l.streams {
		s.breakLocked(l.err)
	}
	l.quick, l.bulk = nil, nil
	l.progress.Broadcast()
	close(l.ended)
}

// announceRetirement asks the peer for a new link, which reaches the process that takes over. This
// side may still open streams for its last clients.
func (l *link) announceRetirement() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sendLocked(l.main, signal(signalDrain, willRedial))
}
