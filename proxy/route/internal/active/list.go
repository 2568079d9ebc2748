// Package active lists the slots or demands that a POP has used, because in a large mesh it never uses most.
package active

import (
	"slices"
	"sync"
)

// List has items in the order of their first use, so that floating-point sums are reproducible. It is safe for concurrent
// use. No other lock is taken after its own.
type List[T any] struct {
	mu    sync.Mutex
	items []*T // it only grows; Remove replaces it
}

// Add adds an item that the list does not have.
func (l *List[T]) Add(item *T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.items = append(l.items, item)
}

// All returns the items. The caller must not change the slice, because other callers read it too.
func (l *List[T]) All() []*T {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clip(l.items)
}

// Remove removes the items for which isGone returns true.
func (l *List[T]) Remove(isGone func(*T) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.items = slices.DeleteFunc(slices.Clone(l.items), isGone)
}
