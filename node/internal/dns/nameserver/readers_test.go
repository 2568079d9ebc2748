package nameserver

import (
	"sync"
	"testing"
)

// TestReaders checks that concurrent calls never add too many readers, and never remove the last
// one.
func TestReaders(t *testing.T) {
	var r readers
	r.count.Store(1)
	var all sync.WaitGroup
	for range 50 {
		all.Go(func() {
			for range 1000 {
				if r.add() {
					r.remove()
				}
			}
		})
	}
	all.Wait()
	for r.remove() {
	}
	if n := r.count.Load(); n != 1 {
		t.Errorf("%d readers are left", n)
	}
	more := 0
	for r.add() {
		more++
	}
	if more >= maxReaders {
		t.Errorf("%d more were added, want at most %d in all", more, maxReaders)
	}
}
