package sleepers

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// testPOP passes its messages to the other of two POPs, and loses them if there is none.
type testPOP struct {
	name     string
	exchange *questions.Exchange
	router   *route.Router
	peer     *testPOP
	list     poplist.List
}

func newTestPOP(name string) *testPOP {
	p := &testPOP{name: name, router: route.NewRouter(affinity.NewAddresses(0, 0))}
	p.exchange = questions.New(p)
	p.router.Update(&mesh.Snapshot{}, time.Now())
	p.router.Slots.Inherit("model", 2)
	return p
}

func (p *testPOP) POPs() *poplist.List { return &p.list }

func (p *testPOP) CannotStore() bool { return false }

func (p *testPOP) Republish() {}

func (p *testPOP) Send(_, key string, body []byte) {
	if p.peer != nil {
		_ = p.peer.exchange.Receive(p.name, key, body) // an invalid message leaves the survey incomplete
	}
}

func TestSurveyNeedsEveryLivePOP(t *testing.T) {
	answers := func(us *testPOP) { newSurveyor(us.router, us.exchange, us) }
	for name, c := range map[string]struct {
		prepare     func(eu, us *testPOP)
		connections int64 // 0: there is no result
	}{
		"both answer":    {func(_, us *testPOP) { answers(us) }, 4},
		"one is silent":  {func(eu, _ *testPOP) { eu.peer = nil }, 0},
		"one has failed": {func(eu, _ *testPOP) { eu.list.Alive = nil }, 2},
		"one does not know the question": {func(_, us *testPOP) {
			questions.Add(us.exchange, questions.Whole, questions.Whole, func(context.Context, string, struct{}) (struct{}, error) { return struct{}{}, nil })
		}, 0},
		"one has a predecessor that admits clients": {func(_, us *testPOP) { answers(us); us.router.Slots.SetOlderAdmits(true) }, 0},
		"this one has yet to find the other":        {func(eu, _ *testPOP) { eu.list = poplist.List{Missing: []string{"us"}} }, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			eu, us := newTestPOP("eu"), newTestPOP("us")
			eu.peer, us.peer, eu.list.Alive = us, eu, []poplist.POP{{Name: "us", Alive: true}}
			c.prepare(eu, us)
			sum, isComplete := newSurveyor(eu.router, eu.exchange, eu).survey(t.Context(), []string{"model"})["model"]
			if sum.Connections != c.connections || isComplete != (c.connections > 0) {
				t.Errorf("%s: %+v, complete is %v; want %d connections", name, sum, isComplete, c.connections)
			}
		})
	}
}

func TestCutOff(t *testing.T) {
	alive := func(name string) poplist.POP { return poplist.POP{Name: name, Region: "eu", Alive: true} }
	failed := func(name string) poplist.POP { return poplist.POP{Name: name, Region: "us", Failed: true} }
	list := func(peers ...poplist.POP) poplist.List {
		return poplist.List{Peers: peers, Alive: slices.DeleteFunc(slices.Clone(peers), func(p poplist.POP) bool { return !p.Alive })}
	}
	for name, c := range map[string]struct {
		pops poplist.List
		at   string // of the backend
		want bool
	}{
		"a lone POP":                      {list(), "", false},
		"one of two is silent":            {list(failed("a")), "", true},
		"it has stopped cleanly":          {poplist.List{Peers: []poplist.POP{failed("a")}, Stopped: []string{"a"}}, "", false},
		"it was not seen since the start": {poplist.List{Missing: []string{"a"}}, mesh.ReachOfRegion("eu"), true},
		"one of three is silent":          {list(alive("a"), failed("b")), "", false},
		"two of four are silent":          {list(alive("a"), failed("b"), failed("c")), "", true},
		"only this POP reaches it":        {list(failed("a")), "self", false},
		"only another region is silent":   {list(failed("a")), mesh.ReachOfRegion("eu"), false},
		"its region is silent":            {list(failed("a")), mesh.ReachOfRegion("us"), true},
	} {
		if got := cutOffTest(&c.pops, unasked(&c.pops))(&mesh.Backend{At: c.at}); got != c.want {
			t.Errorf("%s: cut off is %v, want %v", name, got, c.want)
		}
	}
}
