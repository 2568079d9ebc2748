package spool

import (
	"math/bits"
	"sync/atomic"

	pool "github.com/libp2p/go-buffer-pool"
)

// minPooled is the smallest capacity that comes from the pool. Pooled capacities are powers of two.
const minPooled = 16 << 10

// sharedMemory returns the memory of all buffers of this kind, and its limit.
func (b *Buffer) sharedMemory() (used *atomic.Int64, limit int64) {
	if b.client.IsValid() {
		return &b.store.spillable, min(b.store.limits.Spill, b.store.memoryBudget()/4)
	}
	return &b.store.memory, min(b.store.limits.Memory, b.store.memoryBudget())
}

// growMemory makes room for n more bytes in memory. It returns false if that would exceed a limit.
func (b *Buffer) growMemory(n int) bool {
	have, need := cap(b.memory), len(b.memory)+n
	if need > int(b.maxMemory) {
		return false
	}
	if need <= have {
		return true
	}
	capacity := b.capacityFor(need)
	more := int64(capacity - have)
	used, limit := b.sharedMemory()
	if b.inFile > 0 {
		limit /= 2 // batches may use only half, so that small bodies still fit into memory
	}
	if used.Add(more) > limit {
		used.Add(-more)
		return false
	}
	grown := append(allocate(capacity), b.memory...)
	b.returnToPool()
	b.memory = grown
	return true
}

// capacityFor returns the size to which the memory grows if it must hold need bytes.
func (b *Buffer) capacityFor(need int) int {
	capacity := max(need, 2*cap(b.memory))
	switch {
	case b.inFile > 0: // the next batch
		capacity = int(b.maxMemory)
	case capacity > minPooled/2:
		capacity = 1 << bits.Len(uint(capacity-1))
	}
	return min(capacity, int(b.maxMemory))
}

// releaseMemory frees the memory, and no longer counts it.
func (b *Buffer) releaseMemory() {
	if b.memory != nil {
		used, _ := b.sharedMemory()
		used.Add(-int64(cap(b.memory)))
		b.returnToPool()
	}
}

func (b *Buffer) returnToPool() {
	if isPooled(cap(b.memory)) && !b.isLent {
		pool.Put(b.memory)
	}
	b.memory, b.isLent = nil, false
}

func allocate(capacity int) []byte {
	if isPooled(capacity) {
		return pool.Get(capacity)[:0:capacity]
	}
	return make([]byte, 0, capacity)
}

func isPooled(capacity int) bool { return capacity >= minPooled && bits.OnesCount(uint(capacity)) == 1 }
