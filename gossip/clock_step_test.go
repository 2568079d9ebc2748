package gossip

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/memnet"
)

// machineClocks are the errors of the clocks of the POPs a to h.
type machineClocks [8]atomic.Int64

func (m *machineClocks) configure(c *Config) {
	skew := &m[c.Node[0]-'a']
	c.Now = func() time.Time { return time.Now().Add(time.Duration(skew.Load())) }
}

// expectAfter sets the first clocks, and checks the error of mesh time at each POP after four pings.
func (m *machineClocks) expectAfter(l *lab, want time.Duration, skews ...time.Duration) {
	l.t.Helper()
	for i, skew := range skews {
		m[i].Store(int64(skew))
	}
	time.Sleep(20 * time.Second)
	for name, p := range l.pops {
		if got := p.mesh.Time().Mesh.Sub(time.Now().Round(0)); (got - want).Abs() > 100*time.Millisecond {
			l.t.Errorf("with the clocks %v, %s's mesh time is %v off, want %v", skews, name, got, want)
		}
	}
}

func TestMeshTimeFollowsOnlyClocksThatAgree(t *testing.T) {
	const h = time.Hour
	var clocks machineClocks
	bubble(t, memnet.Config{Latency: region}, "a b", clocks.configure, func(t *testing.T, l *lab) {
		l.startAll()
		clocks.expectAfter(l, 0)
		clocks.expectAfter(l, 0, -h, 0)
		clocks.expectAfter(l, 0, 0, -h) // a's earlier step counts no more
		clocks.expectAfter(l, 0, -h, -2*h)
		clocks.expectAfter(l, -2*h, -2*h, -2*h)
		clocks.expectAfter(l, 72*h, 72*h, 72*h)
	})
}

// While Span covers the clocks' old time, a POP's writes can keep timestamps of that time.
func TestSpanEndsSoonAfterClocksGoBack(t *testing.T) {
	const h = time.Hour
	var clocks machineClocks
	bubble(t, memnet.Config{Latency: region}, "a b", clocks.configure, func(t *testing.T, l *lab) {
		l.startAll()
		clocks.expectAfter(l, h, h, h)
		clocks[0].Store(0)
		clocks[1].Store(0)
		a, b := l.pops["a"].mesh, l.pops["b"].mesh
		for began := time.Now(); time.Until(a.Time().Mesh) > time.Second && time.Until(b.Time().Mesh) > time.Second; time.Sleep(10 * time.Millisecond) {
			if time.Since(began) > time.Minute {
				t.Fatal("mesh time does not go back")
			}
		}
		time.Sleep(500 * time.Millisecond)
		for name, p := range l.pops {
			if got := p.mesh.Time(); got.Span > 100*time.Millisecond || time.Until(got.Mesh) > time.Second {
				t.Errorf("%s's mesh time is %v ahead, with a span of %v", name, time.Until(got.Mesh), got.Span)
			}
		}
	})
}

func TestMeshTimeFollowsMostClocksAboveFanoutLimit(t *testing.T) {
	const h = time.Hour
	var clocks machineClocks
	runEightPOPs(t, clocks.configure, func(t *testing.T, l *lab) {
		clocks.expectAfter(l, 0, h, h, h)
		clocks.expectAfter(l, h, slices.Repeat([]time.Duration{h}, 8)...)
		clocks.expectAfter(l, 0, make([]time.Duration, 8)...)
	})
}
