package route

import (
	"slices"
	"sync"
)

// activeList has the slots or demands that this POP has used, because in a large mesh it never uses most. They are in
// the order of their first use, so that floating-point sums are reproducible. No other lock is taken after its own.
type activeList[T any] struct {
	mu    sync.Mutex
	items []*T // it only grows; remove replaces it
}

func (l *activeList[T]) add(item *T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.items = append(l.items, item)
}

// all returns the items. The caller must not change the slice, because other callers read it too.
func (l *activeList[T]) all() []*T {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clip(l.items)
}

// remove removes the items for which isGone returns true.
func (l *activeList[T]) remove(isGone func(*T) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.items = slices.DeleteFunc(slices.Clone(l.items), isGone)
}
