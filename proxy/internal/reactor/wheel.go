package reactor

import "math/bits"

// The wheel has four rings of 64 slots. A slot of the first ring is one tick, a slot of each
// further ring is one full turn of the ring before.
const (
	rings    = 4
	slotBits = 6
	slots    = 1 << slotBits
	// Farthest is the maximum number of ticks from now to a timer. Set moves later timers there.
	Farthest = 1<<(rings*slotBits) - 1<<((rings-1)*slotBits)
)

// Never is a tick that is never reached.
const Never = ^uint64(0)

const none = ^uint32(0) // no timer, or no slot

// Wheel has one timer for each id, usually of a Slab. It is a hierarchical timing wheel
// (Varghese and Lauck, 1987): the cost of Set and Stop does not depend on the number of
// timers. The caller chooses the length of a tick. The zero value starts at tick 0.
type Wheel struct {
	now      uint64 // the last tick that was processed
	heads    [rings][slots]uint32
	occupied [rings]uint64 // a bit for each slot that has a timer
	nodes    []node
	started  bool
}

type node struct {
	when       uint64
	next, prev uint32
	slot       uint32 // ring*slots + slot, or none if the timer is not set
}

// Start sets the current tick and stops all timers.
func (w *Wheel) Start(now uint64) {
	*w = Wheel{now: now, nodes: w.nodes[:0], started: true}
	for r := range w.heads {
		for s := range w.heads[r] {
			w.heads[r][s] = none
		}
	}
}

// Set makes the timer due at a tick. It replaces an earlier setting. If the tick has passed,
// the timer is due at the next one.
func (w *Wheel) Set(id uint32, when uint64) {
	if !w.started {
		w.Start(w.now)
	}
	for int(id) >= len(w.nodes) {
		w.nodes = append(w.nodes, node{slot: none})
	}
	w.Stop(id)
	w.nodes[id].when = min(max(when, w.now+1), w.now+Farthest)
	w.insert(id)
}

// When returns the tick at which the timer is due, or Never if it is not set.
func (w *Wheel) When(id uint32) uint64 {
	if int(id) >= len(w.nodes) || w.nodes[id].slot == none {
		return Never
	}
	return w.nodes[id].when
}

// insert adds a timer to the slot for its tick. The highest bit in which that tick differs from
// now selects the ring.
func (w *Wheel) insert(id uint32) {
	n := &w.nodes[id]
	ring := 0
	if diffBits := bits.Len64(n.when ^ w.now); diffBits > slotBits {
		ring = min((diffBits-1)/slotBits, rings-1)
	}
	slot := uint32(n.when>>(ring*slotBits)) % slots
	n.slot = uint32(ring)*slots + slot
	head := &w.heads[ring][slot]
	n.prev, n.next = none, *head
	if *head != none {
		w.nodes[*head].prev = id
	}
	*head = id
	w.occupied[ring] |= 1 << slot
}

// Stop stops the timer. It does nothing if the timer is not set.
func (w *Wheel) Stop(id uint32) {
	if int(id) >= len(w.nodes) || w.nodes[id].slot == none {
		return
	}
	n := &w.nodes[id]
	ring, slot := n.slot/slots, n.slot%slots
	if n.prev != none {
		w.nodes[n.prev].next = n.next
	} else if w.heads[ring][slot] = n.next; n.next == none {
		w.occupied[ring] &^= 1 << slot
	}
	if n.next != none {
		w.nodes[n.next].prev = n.prev
	}
	n.slot = none
}

// Next returns the next tick at which Advance has something to do, or Never if no timer is set.
// No timer is due before, and there may be none at that tick either.
func (w *Wheel) Next() uint64 {
	next := Never
	for r := range w.occupied {
		if w.occupied[r] == 0 {
			continue
		}
		shift := r * slotBits
		current := w.now >> shift
		// The timers of the current slot have run or moved to lower rings.
		step := uint64(bits.TrailingZeros64(bits.RotateLeft64(w.occupied[r], -int(current%slots))))
		next = min(next, (current+step)<<shift)
	}
	return next
}

// Advance moves the current tick to now and calls due for each timer that is due by then. The
// timer is stopped first. due may set and stop timers.
func (w *Wheel) Advance(now uint64, due func(id uint32)) {
	for w.now < now {
		next := w.Next()
		if next > now {
			w.now = now
			return
		}
		w.now = next
		for r := rings - 1; r > 0; r-- { // from the highest ring whose slot begins now
			if w.now&(1<<(r*slotBits)-1) == 0 {
				w.cascade(r)
			}
		}
		slot := w.now % slots
		for head := &w.heads[0][slot]; *head != none; {
			id := *head
			w.Stop(id)
			due(id)
		}
	}
}

// cascade moves the timers of the current slot of a ring to lower rings.
func (w *Wheel) cascade(ring int) {
	slot := w.now >> (ring * slotBits) % slots
	id := w.heads[ring][slot]
	w.heads[ring][slot] = none
	w.occupied[ring] &^= 1 << slot
	for id != none {
		next := w.nodes[id].next
		w.insert(id)
		id = next
	}
}
