package node

import (
	"cmp"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/gossip/memnet"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/proxy/ratelimit"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// TestLimitsAboveTheFanoutLimit: a POP passes on the ban of another one, and the POPs keep a hard limit together, also without its lender.
func TestLimitsAboveTheFanoutLimit(t *testing.T) {
	simulateEmpty(t, 24*time.Hour, memnet.Config{Latency: 50 * time.Millisecond}, func(t *testing.T, m *virtualMesh) {
		m.env = []string{"EDGEPROXY_FANOUT_LIMIT=2"}
		for range 3 {
			m.add(public).start()
		}
		first := m.pops[0]
		routes := api.Routes{"/": {"rate_limit": "1/1h", "ban": "1h"}}
		_, err := first.SetService(t.Context(), "web", api.ServicePatch{Listen: new(""), HTTP: new("1.1"), Routes: &routes})
		m.must(err)
		m.settle()

		limit, _ := first.router.Snapshot().Service("web").Routes[0].Limit()
		elsewhere := ratelimit.NewTable(time.Now())
		for range 2 {
			elsewhere.Take(ratelimit.Request{App: "web", Client: netip.MustParseAddr("192.0.2.1")}, []httproute.RateLimit{limit}, time.Now())
		}
		first.rateLimits.Merge(elsewhere.Standing(time.Now())...)
		time.Sleep(time.Second)
		for _, p := range m.pops {
			if len(p.server.RateLimits().Limited(time.Now())) != 1 {
				t.Errorf("%s lacks the ban", p.name)
			}
		}

		first.addLimitedBackend()
		time.Sleep(5 * time.Second) // until the lender is sure
		lender := checkBurst(t, m.pops)
		i := slices.IndexFunc(m.pops, func(p *virtualPOP) bool { return p.name == lender })
		m.pops[i].stop()
		time.Sleep(15 * time.Second)
		checkBurst(t, slices.Delete(slices.Clone(m.pops), i, i+1))
	})
}

// checkBurst lets the clients of all POPs ask for the limited backend for a second, and returns its lender.
func checkBurst(t *testing.T, pops []*virtualPOP) (lender string) {
	t.Helper()
	backend, _ := pops[0].router.Snapshot().Backend(limitedBackend)
	query := route.Query{App: backend.App, Waits: true}
	var served []route.Choice
	for range time.Second / reports.UrgentEvery {
		for _, p := range pops {
			for range backend.HardLimit {
				if c := p.router.Pick(query, nil, time.Now(), rand.Uint64()); c.Backend != nil {
					served = append(served, c)
				}
			}
			lender = cmp.Or(lender, p.router.Explain(query, time.Now(), 0).Lender)
		}
		time.Sleep(reports.UrgentEvery)
	}
	if int64(len(served)) != backend.HardLimit {
		t.Errorf("%d POPs serve %d clients with a limit of %d", len(pops), len(served), backend.HardLimit)
	}
	for _, c := range served {
		c.Slot.Release(time.Second)
	}
	return lender
}
