//go:build slow

package lifecycle

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/cluster-tests/internal/harness"
)

// clock measures time without the stalls of a busy machine, so that a limit judges only the timers of
// the POPs. On an idle machine it equals the wall clock. It is safe for concurrent use.
type clock struct {
	mu     sync.Mutex
	due    time.Time // of the next tick
	stalls []stall
}

// stall is a time in which the test wanted to run and could not.
type stall struct{ from, to time.Time }

// clockTick is also the shortest stall.
const clockTick = 50 * time.Millisecond

// run looks for stalls until ctx ends.
func (c *clock) run(ctx context.Context) {
	for harness.WaitUntil(ctx, c.tick()) {
	}
}

// tick records a stall if it is called late, and returns when it is due again.
func (c *clock) tick() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if !c.due.IsZero() && now.Sub(c.due) > clockTick {
		c.stalls = append(c.stalls, stall{c.due, now})
	}
	c.due = now.Add(clockTick)
	return c.due
}

// between returns the time between two moments of the past, without stalls.
func (c *clock) between(from, to time.Time) time.Duration {
	c.tick() // the caller may be the first to run after a stall
	c.mu.Lock()
	defer c.mu.Unlock()
	all := to.Sub(from)
	left := all
	for _, s := range c.stalls {
		left -= max(0, min(s.to.Sub(from), all)-max(s.from.Sub(from), 0))
	}
	return left
}

func (c *clock) since(from time.Time) time.Duration { return c.between(from, time.Now()) }

// wait returns when this much time has passed since from.
func (c *clock) wait(from time.Time, length time.Duration) {
	for c.since(from) < length {
		harness.WaitUntil(context.Background(), time.Now().Add(clockTick))
	}
}

func TestClockLeavesOutOnlyStalls(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	c := clock{stalls: []stall{{at(1), at(2)}, {at(8), at(11)}, {at(14), at(16)}, {at(19), at(25)}, {at(30), at(40)}}}
	if got := c.between(at(10), at(20)); got != 6*time.Second {
		t.Errorf("got %s, want 6s", got)
	}
}
