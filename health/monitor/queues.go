package monitor

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route/occupancy"
)

const (
	queueInterval = 5 * time.Second
	queuePause    = 30 * time.Second // after a probe that has shown no queue
	minQueueWait  = time.Second
)

// Queues finds the backends at which affinity keeps requests in a queue. To the POP, slow pages and long polls look
// the same, but only a queue delays a probe too. The zero value is ready, and safe for concurrent use.
type Queues struct {
	watched sync.Map // by service: the occupancy.Crowd of its queue, or nil
}

// List returns the queues, at most one for each service.
func (q *Queues) List() (all []occupancy.Crowd) {
	for _, value := range q.watched.Range {
		if crowd, ok := value.(occupancy.Crowd); ok {
			all = append(all, crowd)
		}
	}
	return all
}

// Run watches each service with a crowd until ctx ends.
func (q *Queues) Run(ctx context.Context, p *Prober) {
	var running sync.WaitGroup
	defer running.Wait()
	for loops.Sleep(ctx, loops.UntilTick(queueInterval)) {
		for service := range p.router.Crowds(time.Now(), rand.Uint64()) {
			if _, isWatched := q.watched.LoadOrStore(service, nil); !isWatched {
				running.Go(func() { q.watch(ctx, p, service) })
			}
		}
	}
}

// watch lists the queue of a service while it lasts. It needs two rounds, because each burst makes a short queue.
func (q *Queues) watch(ctx context.Context, p *Prober, service string) {
	defer q.watched.Delete(service)
	for round := 1; loops.Sleep(ctx, queueInterval); round++ {
		crowd, lasts := p.router.Crowds(time.Now(), rand.Uint64())[service]
		if !lasts {
			return
		}
		if !p.findsQueue(ctx, crowd) {
			break
		}
		if round > 1 {
			q.watched.Store(service, crowd)
		}
	}
	q.watched.Store(service, nil)
	loops.Sleep(ctx, queuePause)
}

// findsQueue reports whether the idle backend passes a probe, and the busy one needs far longer for it.
func (p *Prober) findsQueue(ctx context.Context, c occupancy.Crowd) bool {
	idle := p.timeProbe(ctx, c.Idle)
	if idle.Outcome != outcome.Served {
		return false
	}
	return p.timeProbe(ctx, c.Busy).took >= max(minQueueWait, slowFactor*idle.took)
}

// timeProbe sends a probe that changes no Record. Its outcome is NoData if the backend may not be asked.
func (p *Prober) timeProbe(ctx context.Context, id string) Reply {
	if b, exists := p.router.Snapshot().Backend(id); exists {
		if r, isOn := p.prepare(b, p.pageOf(b), forEjection); isOn {
			return p.send(ctx, r)
		}
	}
	return Reply{Outcome: outcome.NoData}
}
