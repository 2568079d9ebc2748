package connections

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/node/internal/status/failures"
	"github.com/edgeproxy/edgeproxy/proxy/outcome"
)

// maxTrafficBackends is the number of backends in the traffic of one POP.
const maxTrafficBackends = 1000

func (c *Connections) answerTraffic(ctx context.Context, _ string, _ bool) (*api.Traffic, error) {
	return new(c.ownTraffic(ctx)), nil
}

// Traffic carries out api.Client.Traffic.
func (c *Connections) Traffic(ctx context.Context) api.Traffic {
	sum := c.ownTraffic(ctx) // first, so that a silent peer does not make it newer than the answers
	pops := c.peers.POPs()
	answers, silent := c.askTraffic(ctx, pops.Peers, true)
	silent = append(silent, pops.Missing...)
	for peer, a := range answers {
		if a == nil { // the answer lacks the traffic
			silent = append(silent, peer)
		} else {
			addTraffic(sum, *a)
			sum.POPs[peer] = a.POPs[peer]
		}
	}
	sum.Silent = slices.Sorted(slices.Values(silent))
	return sum
}

func (c *Connections) ownTraffic(ctx context.Context) api.Traffic {
	snap := c.router.Snapshot()
	t := api.Traffic{Apps: map[string]api.AppTraffic{}, Backends: map[string]api.BackendTraffic{}, POPs: map[string]api.POPTraffic{c.self: c.describe(ctx)}}
	for app, counts := range failures.Totals(c.server, snap) {
		t.Apps[app] = api.AppTraffic{Served: counts[outcome.Served], Failed: counts.Failed(), Outcomes: counts.ByName()}
	}
	for app, st := range c.server.Requests() {
		if st.CacheHits+st.CacheMisses+st.CacheStale > 0 {
			t.Apps[app] = addApp(t.Apps[app], api.AppTraffic{CacheHits: st.CacheHits, CacheMisses: st.CacheMisses + st.CacheStale, CacheSaved: st.CacheSaved})
		}
	}
	for _, st := range c.router.Slots.Stats() {
		clients := st.Picks[0] + st.Picks[1] + st.Picks[2]
		if b, found := snap.Backend(st.ID); found && clients > 0 {
			t.Backends[st.ID] = api.BackendTraffic{Clients: clients, Failed: st.Failures + c.router.Unanswered(st.ID), BytesIn: st.BytesIn, BytesOut: st.BytesOut}
			t.Apps[b.App] = addApp(t.Apps[b.App], api.AppTraffic{BytesIn: st.BytesIn, BytesOut: st.BytesOut})
		}
	}
	busiest := slices.SortedFunc(maps.Keys(t.Backends), func(a, b string) int { return cmp.Compare(t.Backends[b].Clients, t.Backends[a].Clients) })
	for _, id := range busiest[min(len(busiest), maxTrafficBackends):] {
		delete(t.Backends, id)
	}
	return t
}

func addTraffic(sum, more api.Traffic) {
	for app, a := range more.Apps {
		sum.Apps[app] = addApp(sum.Apps[app], a)
	}
	for id, b := range more.Backends {
		s := sum.Backends[id]
		sum.Backends[id] = api.BackendTraffic{Clients: s.Clients + b.Clients, Failed: s.Failed + b.Failed, BytesIn: s.BytesIn + b.BytesIn, BytesOut: s.BytesOut + b.BytesOut}
	}
}

func addApp(a, b api.AppTraffic) api.AppTraffic {
	sum := api.AppTraffic{Served: a.Served + b.Served, Failed: a.Failed + b.Failed, BytesIn: a.BytesIn + b.BytesIn, BytesOut: a.BytesOut + b.BytesOut, Outcomes: map[string]uint64{}}
	sum.CacheHits, sum.CacheMisses, sum.CacheSaved = a.CacheHits+b.CacheHits, a.CacheMisses+b.CacheMisses, a.CacheSaved+b.CacheSaved
	maps.Copy(sum.Outcomes, a.Outcomes)
	for name, n := range b.Outcomes {
		sum.Outcomes[name] += n
	}
	return sum
}
