package queue_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testaids/needs"
)

// TestPool compares a mesh with one POP, which is one central queue, on the same traces.
func TestPool(t *testing.T) {
	needs.Slow(t)
	p := pool{pops: 4, backends: 8, workers: 1, isLimited: true, requests: 1000, work: 300 * time.Millisecond, busy: 0.7}
	many := p.measure(t, 5)
	p.pops = 1
	t.Logf("mesh: %v\none POP: %v", many, p.measure(t, 5))
	if many.refused+many.overLimit > 0 {
		t.Error("want no request refused or over the limit")
	}
}
