package main

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/edgeproxy/edgeproxy/crdt"
	"github.com/edgeproxy/edgeproxy/crdt/crdttest"
	"github.com/edgeproxy/edgeproxy/gossip/fanout"
)

// world has all POPs, the network between them, and the measurements.
type world struct {
	clock  clock
	pops   []*pop
	byName map[string]*pop
	index  map[crdt.Origin]uint32
	loss   float64
	side   func(*pop) bool // the side of a partition that a POP is on; nil: there is no partition
	buffer []string

	onSecond   func() // called after each second of virtual time
	measuring  bool
	writeTimes map[head]time.Duration // when each measured write was made
	delays     []time.Duration
	copies     int
	pulls      int
	bytes      [heartbeat + 1]uint64
}

func newWorld(n int, seed uint64, loss float64) *world {
	w := &world{loss: loss, byName: map[string]*pop{}, index: map[crdt.Origin]uint32{}, writeTimes: map[head]time.Duration{}}
	w.clock.rnd = rand.New(rand.NewPCG(seed, 1))
	for i := range n {
		name := fmt.Sprintf("%s-%d", metros[i%len(metros)].code, i)
		p := &pop{
			w: w, index: uint32(i), name: name, metro: metros[i%len(metros)],
			trees: fanout.NewTrees(name), links: map[string]*link{}, heads: make([]uint32, n), heartbeats: make([]uint32, n),
			unannounced: map[uint32]bool{},
		}
		p.replica = crdttest.NewReplica(p.origin())
		w.pops, w.byName[name], w.index[p.origin()] = append(w.pops, p), p, uint32(i)
	}
	return w
}

// now returns the virtual time in ms since 1970.
func (w *world) now() int64 { return epoch + w.clock.now.Milliseconds() }

func (w *world) names(origins []uint32) []string {
	names := make([]string, 0, len(origins))
	for _, o := range origins {
		names = append(names, w.pops[o].name)
	}
	return names
}

func sorted(set map[uint32]bool) []uint32 { return slices.Sorted(maps.Keys(set)) }

// canConnect reports whether two POPs can connect to each other.
func (w *world) canConnect(a, b *pop) bool {
	return a.up && b.up && (w.side == nil || w.side(a) == w.side(b))
}

// relink lets every POP choose its neighbours, knowing which ones do not
// answer. It removes links that are no longer chosen, and adds new ones, which
// are up some round trips later.
func (w *world) relink() {
	wanted := map[[2]*pop]bool{}
	for _, p := range w.pops {
		if !p.up {
			continue
		}
		peers := make([]fanout.Peer, 0, len(w.pops))
		for _, q := range w.pops {
			if q != p && (q.up || q.heads[q.index] > 0) { // the others do not know a POP that has never been up
				peers = append(peers, fanout.Peer{Node: q.name, RTT: 2 * oneWayLatency(p.metro, q.metro), Down: !w.canConnect(p, q)})
			}
		}
		for _, name := range fanout.Choose(p.name, peers) {
			if q := w.byName[name]; w.canConnect(p, q) {
				wanted[[2]*pop{w.pops[min(p.index, q.index)], w.pops[max(p.index, q.index)]}] = true
			}
		}
	}
	for _, p := range w.pops {
		for _, name := range slices.Sorted(maps.Keys(p.links)) {
			q := w.byName[name]
			if !wanted[[2]*pop{w.pops[min(p.index, q.index)], w.pops[max(p.index, q.index)]}] {
				w.unlink(p, q)
				w.unlink(q, p)
			}
		}
	}
	pairs := slices.SortedFunc(maps.Keys(wanted), func(a, b [2]*pop) int {
		return int(a[0].index*100_000+a[1].index) - int(b[0].index*100_000+b[1].index)
	})
	for _, pair := range pairs {
		p, q := pair[0], pair[1]
		if p.links[q.name] == nil {
			w.clock.after(2*dialRoundTrips*oneWayLatency(p.metro, q.metro), func() { w.link(p, q) })
		}
	}
}

func (w *world) link(p, q *pop) {
	if !w.canConnect(p, q) || p.links[q.name] != nil {
		return
	}
	for _, ends := range [][2]*pop{{p, q}, {q, p}} {
		ends[0].links[ends[1].name] = &link{to: ends[1], known: make([]uint32, len(w.pops)), delay: oneWayLatency(p.metro, q.metro)}
		ends[0].trees.Up(ends[1].name)
	}
	p.sendHeads(p.links[q.name]) // as in the hellos
	q.sendHeads(q.links[p.name])
}

func (w *world) unlink(p, q *pop) {
	delete(p.links, q.name)
	grafts := p.trees.Down(q.name)
	for _, to := range slices.Sorted(maps.Keys(grafts)) {
		m := &message{kind: graft, from: p, to: p.links[to].to}
		for _, name := range grafts[to] {
			m.origins = append(m.origins, w.byName[name].index)
		}
		p.send(m)
	}
}

// forget removes all links of a POP that has died.
func (w *world) forget(p *pop) {
	for _, name := range slices.Sorted(maps.Keys(p.links)) {
		w.unlink(w.byName[name], p)
		delete(p.links, name)
		p.trees.Down(name)
	}
}

// start brings POPs up. From then on they write, send heartbeats and run
// anti-entropy. every is the time between two writes of a POP, ± 50 %.
func (w *world) start(pops []*pop, every time.Duration) {
	for _, p := range pops {
		p.up, p.upSince = true, w.clock.now
		writeRow(p.replica, p.name, w.now(), 0)
		p.heads[p.index]++
		w.clock.after(w.clock.jitter(antiEntropyInterval), p.runAntiEntropy)
		w.clock.after(w.clock.jitter(every), func() { w.keepWriting(p, every) })
		if pace := w.heartbeatInterval(); pace > 0 {
			w.clock.after(w.clock.jitter(pace), func() { p.sendHeartbeats(pace) })
		}
	}
}

// heartbeatInterval returns the time between two heartbeats, as in package gossip.
func (w *world) heartbeatInterval() time.Duration {
	return min(max(time.Duration(len(w.pops))*4*time.Millisecond, 250*time.Millisecond), 4*time.Second)
}

func (w *world) keepWriting(p *pop, every time.Duration) {
	if p.up && !p.quiet {
		p.write()
	}
	w.clock.after(w.clock.jitter(every), func() { w.keepWriting(p, every) })
}

// run advances the virtual time by d and handles all events until then.
func (w *world) run(d time.Duration) {
	end := w.clock.now + d
	told := w.clock.now.Truncate(time.Second)
	for len(w.clock.queue) > 0 && w.clock.queue[0].at <= end {
		e := w.clock.queue.pop()
		if w.clock.now = e.at; w.clock.now >= told+time.Second {
			told = w.clock.now.Truncate(time.Second)
			w.onSecond()
		}
		if e.msg != nil {
			e.msg.to.receive(e.msg)
		} else {
			e.do()
		}
	}
	w.clock.now = end
}

// recordWrite records the time of a write, if writes are being measured.
func (w *world) recordWrite(p *pop, seq uint32) {
	if w.measuring {
		w.writeTimes[head{p.index, seq}] = w.clock.now
	}
}

// countCopies counts the measured writes that a POP has received, including those
// that it already had.
func (w *world) countCopies(r crdt.Range) {
	for seq := r.From + 1; seq <= r.To; seq++ {
		if _, ok := w.writeTimes[head{w.index[r.Origin], uint32(seq)}]; ok {
			w.copies++
		}
	}
}

// recordDelays records the delays of measured writes that have arrived at a POP:
// those after from, up to to. It ignores writes from before the POP was up.
func (w *world) recordDelays(p *pop, origin, from, to uint32) {
	for seq := from + 1; seq <= to; seq++ {
		if at, ok := w.writeTimes[head{origin, seq}]; ok && at >= p.upSince {
			w.delays = append(w.delays, w.clock.now-at)
		}
	}
}
