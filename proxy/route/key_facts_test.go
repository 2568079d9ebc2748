package route

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// learn gives room 0 the binding of another POP.
func (p *keyedPOP) learn(backend string, at time.Time) {
	b := affinity.Binding{Backend: backend, Rank: at.UnixMilli(), LastUse: p.now.UnixNano()}
	p.keys.Merge(affinity.Entry{Service: "web", Hash: roomQuery(0).Key, Binding: b}, p.now)
}

func TestKeyLeavesAMissingBackendOnlyIfThatHasGone(t *testing.T) {
	hadIt := func(p *keyedPOP) {
		p.setRows(nil, "web-1", "web-9")
		p.setRows(nil, "web-1")
		p.learn("web-9", p.now)
	}
	leftOut := func(why string) func(p *keyedPOP) {
		return func(p *keyedPOP) {
			snap := *p.Snapshot()
			snap.Left = []mesh.Backend{{ID: "web", App: "web", Healthy: true}}
			snap.Problems = []mesh.Problem{{Table: "backends", ID: "web", Message: why}}
			p.Update(&snap, p.now)
			p.learn("web@10.0.0.9", p.now.Add(-time.Hour))
		}
	}
	for name, c := range map[string]struct {
		event        func(p *keyedPOP)
		waits, moves bool
	}{
		"its row is late": {func(p *keyedPOP) { p.learn("web-9", p.now) }, true, false},
		"its row may never come": {func(p *keyedPOP) {
			p.learn("web-9", p.now)
			p.now = p.now.Add(maxLateness)
		}, false, false},
		"the binding is older than the process": {func(p *keyedPOP) { p.learn("web-9", p.now.Add(-time.Second)) }, false, true},
		"the POP has yet to resolve its name":   {leftOut("web.example" + mesh.BeingResolved), true, false},
		"the POP's DNS server does not answer":  {leftOut("cannot resolve web.example: " + mesh.LookupFailed), true, false},
		"its name does not exist":               {leftOut("cannot resolve web.example"), false, true},
		"the POP has had it":                    {hadIt, false, true},
		"its id is in use again": {func(p *keyedPOP) {
			hadIt(p)
			p.now = p.now.Add(removalMargin)
			p.learn("web-9", p.now)
		}, true, false},
		"the POP has forgotten it": {func(p *keyedPOP) {
			hadIt(p)
			p.now = p.now.Add(2 * keepRemovals)
			p.setRows(nil, "web-1", "web-2")
			if p.removals.has("web-9", 0) {
				t.Error("a removal is kept for ever")
			}
		}, false, true},
	} {
		p, q := newKeyedPOP(24*time.Hour, nil, "web-1"), roomQuery(0)
		c.event(p)
		before, explained, choice := p.KeyBinding(q, p.now).Backend, p.Explain(q, p.now, 0), p.hold(0, 0)
		if choice.Backend != nil {
			p.Bind(q, choice, p.now)
		}
		if moves := p.KeyBinding(q, p.now).Backend != before; choice.AwaitsBackend != c.waits || moves != c.moves || (explained.Chosen == "") != c.waits {
			t.Errorf("%s: the client gets %+v, the key moves: %t, and explain says: %s", name, choice, moves, explained.Sentence())
		}
	}
}

func TestRequestWhoseWaitIsOverLeavesItsKeyAtALateBackend(t *testing.T) {
	p, q := newKeyedPOP(time.Hour, nil, "web-1"), roomQuery(0)
	p.learn("web-9", p.now)
	c := p.PickSession(q, affinity.Session{}, p.now, 0)
	if c.Backend == nil {
		t.Fatalf("the request gets %+v", c)
	}
	p.Bind(q, c, p.now)
	if bound := p.KeyBinding(q, p.now).Backend; bound != "web-9" {
		t.Errorf("the key has moved to %s", bound)
	}
}

func TestKeyThatLosesItsBackendStaysInThatRegion(t *testing.T) {
	p := newKeyedPOP(time.Hour, nil, fourBackends...)
	snap := *p.Snapshot()
	meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Region, all[0].Draining, all[1].Region = "us", true, "us" })
	p.Update(&snap, p.now)
	for room := range 20 {
		p.keys.Bind(affinity.Key{Service: "web", Hash: roomQuery(room).Key}, "", "web-1", p.now)
	}
	if got := slices.Compact(p.visit(20)); !slices.Equal(got, []string{"web-2"}) {
		t.Errorf("a POP in eu sends the rooms of a backend in us to %v", got)
	}
}

func TestAddressThatLosesItsBackendStaysNear(t *testing.T) {
	p := newKeyedPOP(time.Hour, nil, fourBackends...)
	snap := *p.Snapshot()
	snap.Services = slices.Clone(snap.Services)
	meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Region, all[1].Region = "us", "us" })
	snap.Services[0].AffinityKey, snap.Services[0].EndConnections = "address", mesh.EndConnections{Down: true, Drained: true}
	p.Update(&snap, p.now)
	for i := range byte(20) {
		q := Query{App: "web", Client: netip.AddrFrom4([4]byte{192, 0, 2, i})}
		p.keys.Bind(p.table.Load().keyOf(&q), "", "web-9", p.now.Add(-time.Second))
		c := p.Pick(q, nil, p.now, 0)
		if c.Backend.Region != "eu" {
			t.Errorf("a POP in eu sends %s to %s", q.Client, c.Backend.Region)
		}
		c.Slot.Release(0)
	}
	if p.HasFollowingStreams() {
		t.Error("streams follow the key address")
	}
}

func TestStreamFollowsItsKey(t *testing.T) {
	both := mesh.EndConnections{Down: true, Drained: true}
	for name, c := range map[string]struct {
		setting     mesh.EndConnections
		from, bound string
		follows     bool
	}{
		"to another backend":           {both, "web-1", "web-2", true},
		"from an app without a share":  {both, "next-1", "web-2", true},
		"to an app without a share":    {both, "web-1", "next-1", false},
		"to its own backend":           {both, "web-1", "web-1", false},
		"to a backend that is down":    {both, "web-1", "web-3", false},
		"to one that this POP lacks":   {both, "web-1", "web-9", false},
		"from the fallback":            {both, "sorry-1", "web-2", false},
		"with only one value, down":    {mesh.EndConnections{Down: true}, "web-1", "web-2", false},
		"with only one value, drained": {mesh.EndConnections{Drained: true}, "web-1", "web-2", false},
	} {
		p := newKeyedPOP(time.Hour, []string{"send_to=web=100,next=0", "fallback=sorry"}, "web-1", "web-2", "web-3", "next-1", "sorry-1")
		p.Snapshot().Services[0].EndConnections = c.setting
		p.Judge([]HealthStatus{{Backend: "web-3", Down: true}}, p.now)
		p.learn(c.bound, p.now)
		if to, isInDoubt := p.KeyMovedTo(roomQuery(0), c.from, p.now); (to != nil) != c.follows || isInDoubt {
			t.Errorf("%s: the stream goes to %v; in doubt: %t", name, to, isInDoubt)
		}
	}
}

func TestAffinityCookieBeatsTheHashOnlyIfKeysAreKept(t *testing.T) {
	for ttl, want := range map[time.Duration]int{0: 1, time.Hour: len(fourBackends)} {
		reached := map[string]bool{}
		for _, named := range fourBackends {
			p, q := newKeyedPOP(ttl, []string{"affinity_key=cookie:room"}, fourBackends...), roomQuery(0)
			q.KeyToken = affinity.CookieToken("web", named)
			reached[p.PickSession(q, affinity.Session{Waits: true}, p.now, 1).Backend.ID] = true
		}
		if len(reached) != want {
			t.Errorf("with a TTL of %s, one key with different cookies reaches %v", ttl, reached)
		}
	}
}
