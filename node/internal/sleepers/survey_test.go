package sleepers

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/gossip/questions"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route"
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
	p := &testPOP{name: name, router: route.NewRouter(route.NewAffinity(0, 0))}
	p.exchange = questions.New(p)
	p.router.Update(&mesh.Snapshot{}, time.Now())
	p.router.Slots.Inherit("model", 2)
	return p
}

func (p *testPOP) POPs() *poplist.List { return &p.list }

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
