package memtune

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/loops"
)

// Proxy is the part of a process whose memory grows with its clients.
type Proxy interface {
	Active() int64 // open connections
	CacheBytes() int64
	LimitMemory(Plan)
}

// Limit keeps the process within its memory until ctx ends. It makes a plan after each garbage collection, and at
// least once a second. override returns the operator's limit or 0, and the bytes of the POP's other processes.
func Limit(ctx context.Context, proxy Proxy, override func() (limit, others int64)) {
	var l load
	var sys system
	var foundAt time.Time
	for collected := true; ctx.Err() == nil; {
		if sys.limit == 0 || time.Since(foundAt) > maxAge {
			sys, foundAt = findSystem(os.DirFS("/")), time.Now()
		}
		if l.held = Held(); collected {
			live := sum("/gc/heap/live:bytes", "/memory/classes/heap/stacks:bytes", "/memory/classes/metadata/other:bytes")
			l.needed, l.connections, l.measuredAt = max(live-proxy.CacheBytes(), 0), proxy.Active(), time.Now()
		}
		limit, others := override()
		if limit == 0 {
			limit, others = sys.limit, max(sys.used()-l.held, 0)
		}
		plan := newPlan(limit, others, l)
		isAmple.Store(plan.isAmple)
		plan.expiry = time.NewTimer(loops.UntilTick(time.Second))
		if proxy.LimitMemory(plan); os.Getenv("GOMEMLIMIT") == "" {
			debug.SetMemoryLimit(plan.softLimit)
		}
		if collected = awaitCollection(ctx, plan.expiry.C); !collected && l.isStale(plan, proxy.Active()) {
			debug.FreeOSMemory()
			collected = true
		}
	}
}

// isStale reports whether a collection is worth its cost: memory seems short, or most connections have ended.
func (l load) isStale(p Plan, open int64) bool {
	return l.held > p.softLimit || max(open, l.connections) >= min(p.halfway, p.Connections) ||
		p.Cache == 0 && time.Since(l.measuredAt) > maxAge ||
		l.held > minShare && l.connections > minConnections && open < l.connections/2
}

// Held returns the bytes that Go has from the system.
func Held() int64 {
	return sum("/memory/classes/total:bytes") - sum("/memory/classes/heap/released:bytes")
}

func sum(names ...string) (bytes int64) {
	for _, name := range names {
		sample := []metrics.Sample{{Name: name}}
		metrics.Read(sample)
		bytes += int64(sample[0].Value.Uint64())
	}
	return bytes
}
