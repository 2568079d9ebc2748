package main

import (
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/gossip/fanout"
)

// The intervals are those of package gossip.
const (
	announceInterval    = 100 * time.Millisecond // minimum time between two announcements of heads
	pullDelay           = 200 * time.Millisecond // time for announced writes to arrive before they are pulled
	antiEntropyInterval = 10 * time.Second
	pullTimeout         = 2 * time.Second // a pull without an answer for this long does not delay others
	dialRoundTrips      = 3               // round trips until a new link is up
)

// kind is the type of a message.
type kind byte

const (
	push      kind = iota // a delta
	have                  // heads
	pull                  // all heads of the sender, to request the writes that it lacks
	pullReply             // the answer to pull: a delta with these writes
	prune
	graft
	heartbeat
)

// message is a frame that a POP sends to a neighbour.
type message struct {
	kind      kind
	from, to  *pop
	delta     crdt.Delta // of push and pulled
	length    uint64     // of the encoded delta, in bytes
	heads     []head     // of have
	allHeads  []uint32   // of pull: every head
	origins   []uint32   // of prune and graft
	heartbeat head
}

// head is an origin and the number of its latest known write or heartbeat.
type head struct{ origin, seq uint32 }

// pop is one POP, with a replica and the broadcast trees of gossip/fanout.
type pop struct {
	w       *world
	index   uint32
	name    string
	metro   metro
	up      bool
	upSince time.Duration
	quiet   bool // no longer writes or sends heartbeats

	replica           *crdttest.Replica
	writes            int
	heads             []uint32 // the replica's, by origin
	trees             *fanout.Trees
	links             map[string]*link
	heartbeats        []uint32
	unannounced       map[uint32]bool // origins with heads that are not announced yet
	announceScheduled bool            // an announcement is scheduled

	bytes uint64
}

// link is this POP's end of a link.
type link struct {
	to            *pop
	known         []uint32 // heads that the neighbour is known to have, by origin
	delay         time.Duration
	pullScheduled bool          // a check for missing writes is scheduled
	pulledAt      time.Duration // when the pull was sent that has no answer yet; 0: there is none
}

// send sends a message over the link to its neighbour, if there is one. The
// message can get lost.
func (p *pop) send(m *message) {
	l := p.links[m.to.name]
	if l == nil {
		return
	}
	n := m.size()
	p.bytes += n
	p.w.bytes[m.kind] += n
	if p.w.loss > 0 && p.w.clock.rnd.Float64() < p.w.loss {
		return
	}
	p.w.clock.deliver(l.delay, m)
}

// sharedEvery: every fourth write of a POP changes a row that all POPs write.
const sharedEvery = 4

// write changes a row, mostly the POP's own, and sends it to neighbours.
func (p *pop) write() {
	p.writes++
	id := p.name
	if p.writes%sharedEvery == 0 {
		id = "shared"
	}
	d := writeRow(p.replica, id, p.w.now(), p.writes)
	p.heads[p.index]++
	p.w.recordWrite(p, p.heads[p.index])
	p.forward(d, uint64(len(d.Append(nil))), nil)
	p.scheduleAnnouncement(p.index)
}

// forward forwards a delta to neighbours, as package gossip does. Each range
// follows the broadcast tree of its origin. A neighbour gets only the ranges
// that it is not known to have, and only their rows.
func (p *pop) forward(d crdt.Delta, length uint64, from *pop) {
	ranges := map[string][]crdt.Range{}
	var order []string
	for _, r := range d.Ranges {
		o := p.w.index[r.Origin]
		for _, to := range p.targets(o, from) {
			l := p.links[to]
			if l.known[o] < uint32(r.To) {
				l.known[o] = uint32(r.To)
				if ranges[to] == nil {
					order = append(order, to)
				}
				ranges[to] = append(ranges[to], r)
			}
		}
	}
	for _, to := range order {
		m := &message{kind: push, from: p, to: p.links[to].to, delta: d, length: length}
		if len(ranges[to]) < len(d.Ranges) {
			m.delta = d.RestrictTo(ranges[to])
			m.length = uint64(len(m.delta.Append(nil)))
		}
		p.send(m)
	}
}

func (p *pop) targets(origin uint32, from *pop) []string {
	name := ""
	if from != nil {
		name = from.name
	}
	p.w.buffer = p.trees.Targets(p.w.buffer[:0], p.w.pops[origin].name, name)
	return p.w.buffer
}

// receive handles a message that has arrived.
func (p *pop) receive(m *message) {
	l := p.links[m.from.name]
	if l == nil || !p.up {
		return
	}
	switch m.kind {
	case push, pullReply:
		p.receiveDelta(l, m)
	case have:
		for _, h := range m.heads {
			l.known[h.origin] = max(l.known[h.origin], h.seq)
		}
		p.schedulePull(l)
	case pull:
		p.answerPull(l, m)
	case prune:
		p.trees.Pruned(m.from.name, p.w.names(m.origins))
	case graft:
		p.trees.Grafted(m.from.name, p.w.names(m.origins))
	case heartbeat:
		p.receiveHeartbeat(m)
	}
}

func (p *pop) receiveDelta(l *link, m *message) {
	if m.kind == pullReply {
		l.pulledAt = 0
	}
	var fresh []crdt.Range
	for _, r := range m.delta.Ranges {
		o := p.w.index[r.Origin]
		p.w.countCopies(r)
		l.known[o] = max(l.known[o], uint32(r.To))
		if m.kind == push {
			p.updateTrees(m.from, o, uint64(p.heads[o]) < r.To)
		}
		if uint64(p.heads[o]) < r.To {
			fresh = append(fresh, r)
		}
	}
	if len(fresh) > 0 {
		p.replica.Apply(m.delta)
	}
	var moved []crdt.Range
	for _, r := range fresh {
		o := p.w.index[r.Origin]
		if before := p.heads[o]; uint32(r.From) <= before { // otherwise earlier writes are missing
			p.heads[o] = uint32(r.To)
			p.w.recordDelays(p, o, before, uint32(r.To))
			p.scheduleAnnouncement(o)
			moved = append(moved, r)
		}
	}
	if len(moved) > 0 && m.length <= frameBytes {
		d, length := m.delta.RestrictTo(moved), m.length
		if len(moved) < len(m.delta.Ranges) {
			length = uint64(len(d.Append(nil)))
		}
		p.forward(d, length, m.from)
	}
	if m.kind == pullReply || len(moved) < len(fresh) {
		p.schedulePull(l)
	}
}

// updateTrees tells the broadcast trees that a write or a heartbeat came from a
// neighbour. It sends that neighbour a graft or a prune if necessary. first is
// false if the POP already had it.
func (p *pop) updateTrees(from *pop, origin uint32, first bool) {
	m := &message{from: p, to: from, origins: []uint32{origin}}
	name := p.w.pops[origin].name
	switch {
	case first && p.trees.First(name, from.name):
		m.kind = graft
	case !first && p.trees.Again(name, from.name):
		m.kind = prune
	default:
		return
	}
	p.send(m)
}

// sendHeartbeats sends a heartbeat to the whole mesh, and the next one after every.
func (p *pop) sendHeartbeats(every time.Duration) {
	if p.up && !p.quiet {
		p.heartbeats[p.index]++
		p.forwardHeartbeat(head{p.index, p.heartbeats[p.index]}, nil)
	}
	p.w.clock.after(every, func() { p.sendHeartbeats(every) })
}

func (p *pop) forwardHeartbeat(h head, from *pop) {
	for _, to := range p.targets(h.origin, from) {
		p.send(&message{kind: heartbeat, from: p, to: p.links[to].to, heartbeat: h})
	}
}

func (p *pop) receiveHeartbeat(m *message) {
	h := m.heartbeat
	first := h.seq > p.heartbeats[h.origin]
	p.updateTrees(m.from, h.origin, first)
	if first {
		p.heartbeats[h.origin] = h.seq
		p.forwardHeartbeat(h, m.from)
	}
}
