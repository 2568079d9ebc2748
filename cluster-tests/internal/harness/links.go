package harness

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Link has the faults of the network from one POP to another. The zero value
// has none.
type Link struct {
	Cut        bool          // nothing arrives, and the sender gets no error
	loss       int           // percent of the packets that are lost
	delay      time.Duration // of each packet
	duplicated int           // percent of the packets that arrive twice
	reordered  int           // percent of the packets that have no delay, and overtake others
	Rate       int           // bytes per second of a stream; 0: no limit
}

// links has the links between all POPs of a scenario, one for each direction.
// Relays look up a link for every packet. Safe for concurrent use.
type links struct {
	mu      sync.Mutex
	all     map[[2]int]Link // by the numbers of the sending and the receiving POP
	rand    *rand.Rand
	changed chan struct{} // closed and replaced when a link changes
}

func newLinks(seed uint64) *links {
	return &links{all: map[[2]int]Link{}, rand: rand.New(rand.NewPCG(seed, 2)), changed: make(chan struct{})}
}

// change applies f to the link from one POP to another.
func (l *links) change(from, to int, f func(*Link)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := l.all[[2]int{from, to}]
	f(&at)
	l.all[[2]int{from, to}] = at
	l.notifyLocked()
}

// heal removes the faults of all links.
func (l *links) heal() {
	l.mu.Lock()
	defer l.mu.Unlock()
	clear(l.all)
	l.notifyLocked()
}

func (l *links) hasCut() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, link := range l.all {
		if link.Cut {
			return true
		}
	}
	return false
}

func (l *links) notifyLocked() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// packetDelays returns the delay of a packet: none if the packet is lost, and two if
// it arrives twice.
func (l *links) packetDelays(from, to int) (delays []time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := l.all[[2]int{from, to}]
	chance := func(percent int) bool { return percent > 0 && l.rand.IntN(100) < percent }
	if at.Cut || chance(at.loss) {
		return nil
	}
	for copies := 1; copies > 0; copies-- {
		if delays = append(delays, at.delay); chance(at.reordered) {
			delays[len(delays)-1] = 0
		}
		if len(delays) == 1 && chance(at.duplicated) {
			copies++
		}
	}
	return delays
}

// delayOf returns the delay alone, for streams, whose data cannot be lost.
func (l *links) delayOf(from, to int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all[[2]int{from, to}].delay
}

// rateOf returns the limit of a stream in bytes per second, or 0 if there is
// none.
func (l *links) rateOf(from, to int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.all[[2]int{from, to}].Rate
}

// waitUntilOpen waits until neither direction is cut, because a stream also stands still
// if its acknowledgements are lost. It returns an error if ctx ends first.
func (l *links) waitUntilOpen(ctx context.Context, a, b int) error {
	for {
		l.mu.Lock()
		cut, changed := l.all[[2]int{a, b}].Cut || l.all[[2]int{b, a}].Cut, l.changed
		l.mu.Unlock()
		if !cut {
			return ctx.Err()
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-changed:
		}
	}
}

// packetQueue delivers packets from one POP to another, each after its delay. It
// keeps the order of the packets, but those without a delay do not wait for
// others. If a queue is full, it drops the packet, as a router does.
type packetQueue struct{ delayed, immediate chan delayedData }

type delayedData struct {
	due  time.Time
	data []byte
}

const packetQueueSize = 1024 // packets that wait, in each of the two queues

func newPacketQueue() *packetQueue {
	return &packetQueue{make(chan delayedData, packetQueueSize), make(chan delayedData, packetQueueSize)}
}

// send queues the packet once for each of the delays. It keeps data, so the
// caller must not change it.
func (w *packetQueue) send(data []byte, delays []time.Duration) {
	for _, delay := range delays {
		lane := w.delayed
		if delay == 0 {
			lane = w.immediate
		}
		select {
		case lane <- delayedData{time.Now().Add(delay), data}:
		default:
		}
	}
}

// run calls deliver for each packet, from two goroutines, until ctx ends.
func (w *packetQueue) run(ctx context.Context, deliver func([]byte)) {
	var both sync.WaitGroup
	for _, lane := range []chan delayedData{w.delayed, w.immediate} {
		both.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case p := <-lane:
					if !WaitUntil(ctx, p.due) {
						return
					}
					deliver(p.data)
				}
			}
		})
	}
	both.Wait()
}

// WaitUntil waits until due. It returns false if ctx ends first.
func WaitUntil(ctx context.Context, due time.Time) bool {
	left := time.Until(due)
	if left <= 0 {
		return ctx.Err() == nil
	}
	t := time.NewTimer(left)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}
