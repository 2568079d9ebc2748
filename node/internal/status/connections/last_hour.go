package connections

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
)

const (
	hourStep   = 10 * time.Second
	hourValues = int(time.Hour / hourStep)
)

// lastHour has the number of connections of all POPs during the last hour, one value
// per hourStep.
type lastHour struct {
	mu     sync.Mutex
	values []int64   // the newest last
	added  time.Time // of the newest value
}

func (l *lastHour) add(value int64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.values) == hourValues {
		l.values = slices.Delete(l.values, 0, 1)
	}
	l.values, l.added = append(l.values, value), now
}

// Record records the number of connections for LastHour every hourStep, until ctx
// ends.
func (c *Connections) Record(ctx context.Context) {
	every := loops.NewTicker(hourStep)
	defer every.Stop()
	for {
		now := time.Now()
		c.lastHour.add(c.count(now), now)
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
	hour := api.Hour{Step: int64(hourStep / time.Second), Current: c.count(time.Now())}
	c.lastHour.mu.Lock()
	defer c.lastHour.mu.Unlock()
	hour.Connections = append([]int64{}, c.lastHour.values...)
	if len(hour.Connections) > 0 {
		hour.Age = time.Since(c.lastHour.added).Seconds()
	}
	return hour
}
