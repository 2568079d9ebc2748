package connections

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops/ticks"
)

const (
	hourStep   = 10 * time.Second
	hourValues = int(time.Hour / hourStep)
)

// lastHour has the number of connections of all POPs during the last hour, one value
// per hourStep.
type lastHour struct {
	mu     sync.Mutex
	values []int64 // the newest last
}

func (l *lastHour) add(value int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.values) == hourValues {
		l.values = slices.Delete(l.values, 0, 1)
	}
	l.values = append(l.values, value)
}

// Record records the number of connections for LastHour every hourStep, until ctx
// ends.
func (c *Connections) Record(ctx context.Context) {
	every := ticks.NewTicker(hourStep)
	defer every.Stop()
	for {
		c.lastHour.add(c.count(time.Now()))
		select {
		case <-ctx.Done():
			return
		case <-every.C:
		}
	}
}

// count returns the number of connections of this POP and of those that other POPs
// have reported.
func (c *Connections) count(now time.Time) int64 {
	all := c.server.Active() + c.draining.Active()
	for _, r := range c.router.Reported(now) {
		all += r.Connections()
	}
	return all
}

// LastHour returns the number of connections of all POPs during the last hour.
func (c *Connections) LastHour() api.Hour {
	c.lastHour.mu.Lock()
	defer c.lastHour.mu.Unlock()
	return api.Hour{Step: int64(hourStep / time.Second), Connections: append([]int64{}, c.lastHour.values...)}
}
