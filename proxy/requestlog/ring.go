package requestlog

import (
	"iter"
	"runtime"
	"sync"
	"syscall"
	"time"
)

const (
	blockSize  = 64 << 10
	ringBlocks = 128
)

// ring holds the latest requests in blocks, and drops the oldest block when it is full. It is safe for
// concurrent use. A reader holds the lock only to copy one block.
type ring struct {
	mu      sync.Mutex
	memory  []byte // nil until the first request
	blocks  [ringBlocks]block
	current int       // number of the block that is being filled; it only grows
	since   time.Time // the ring has all requests that have ended later
}

type block struct {
	records []byte
	latest  time.Time // when the last of its requests has ended
}

func (g *ring) add(r *Request, end time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	b := &g.blocks[g.current%ringBlocks]
	if cap(b.records)-len(b.records) < maxRecord {
		b = g.nextBlockLocked()
	}
	b.records, b.latest = appendRecord(b.records, r), later(b.latest, end)
}

func (g *ring) nextBlockLocked() *block {
	if g.memory == nil {
		g.memory = g.allocate()
	}
	g.current++
	i := g.current % ringBlocks
	g.since = later(g.since, g.blocks[i].latest)
	g.blocks[i] = block{records: g.memory[i*blockSize : i*blockSize : (i+1)*blockSize]}
	return &g.blocks[i]
}

// allocate returns memory outside Go's heap, where it would count twice: the heap grows in proportion to what it holds.
func (g *ring) allocate() []byte {
	memory, err := syscall.Mmap(-1, 0, ringBlocks*blockSize, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return make([]byte, ringBlocks*blockSize)
	}
	runtime.AddCleanup(g, func(memory []byte) { _ = syscall.Munmap(memory) }, memory)
	return memory
}

// copies returns the blocks with requests that have ended after since, the newest first. Each is valid until the next.
func (g *ring) copies(since time.Time) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		buffer := make([]byte, 0, blockSize)
		newest, _ := g.state()
		for n := newest; n > max(newest-ringBlocks, 0) && yield(g.appendBlock(buffer, n, since)); n-- {
			runtime.Gosched() // lets requests go first
		}
	}
}

// appendBlock appends the block with number n, unless it was replaced or is older than since.
func (g *ring) appendBlock(to []byte, n int, since time.Time) []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	if b := &g.blocks[n%ringBlocks]; n > g.current-ringBlocks && !b.latest.Before(since) {
		return append(to, b.records...)
	}
	return to
}

func (g *ring) state() (current int, since time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.current, g.since
}

// expire erases the blocks whose requests have all ended before cutoff. Searches hide the other expired requests.
func (g *ring) expire(cutoff time.Time) {
	for i := range g.blocks {
		g.mu.Lock()
		if b := &g.blocks[i]; b.latest.Before(cutoff) {
			clear(b.records)
			b.records = b.records[:0]
		}
		g.since = later(g.since, cutoff)
		g.mu.Unlock()
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
