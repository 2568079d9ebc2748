package search_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/linkslots"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// routerWithPOP returns the router of eu-1, with backends b0, b1 and so on. They have a hard limit of 2, and belong to pop.
func routerWithPOP(pop string, backends int) *route.Router {
	var rows mesh.Rows
	for i := range backends {
		id := fmt.Sprint("b", i)
		rows.Backends = append(rows.Backends, []any{id, "web", "eu", "192.0.2.1", int64(80), nil, nil, nil, int64(2), nil})
		if pop != "" {
			rows.Pops = append(rows.Pops, []any{id, pop})
		}
	}
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	router.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, rows, nil), start)
	return router
}

func firstStep(router *route.Router, kind search.Kind) search.Step {
	return new(search.Search).Next(search.NewFinder(router), goal(kind), start, 1)
}

func TestFullIsNoAttempt(t *testing.T) {
	for backends, want := range map[int]int{1: 1, 5: 5, 30: linkslots.MaxAnswers} {
		var s search.Search
		finder, now, asked := search.NewFinder(routerWithPOP("us-1", backends)), start, map[string]bool{}
		for {
			step := s.Next(finder, goal(search.Connection), now, 1)
			if step.Action != search.Connect {
				break
			}
			if asked[step.Choice.Backend.ID] {
				t.Fatalf("%d backends: %s was asked twice", backends, step.Choice.Backend.ID)
			}
			asked[step.Choice.Backend.ID] = true
			askedAt := now
			now = now.Add(200 * time.Millisecond)
			step.Choice.Slot.FullAnswer().Record(askedAt, now)
			step.Choice.Slot.Release(0)
			s.Full(now)
		}
		if len(asked) != want || s.Attempts() != 0 {
			t.Errorf("%d backends: asked %d in %d attempts, want %d in none", backends, len(asked), s.Attempts(), want)
		}
	}
}

func TestOldCountsRefuseNoClientIfThePOPKnowsBetter(t *testing.T) {
	for _, c := range []struct {
		name, pop string
		kind      search.Kind
		want      bool
	}{
		{"another POP", "us-1", search.Connection, true},
		{"this POP", "eu-1", search.Connection, true},
		{"a region", "region:us", search.Connection, false},
		{"no POP", "", search.Connection, false},
		{"a request", "us-1", search.Request, false},
	} {
		router := routerWithPOP(c.pop, 1)
		router.Learn(reports.Report{POP: "ap-1", Seq: 1, At: start, Whole: true, Counts: map[string]int64{"b0": 20}}, start)
		if got := firstStep(router, c.kind).Action == search.Connect; got != c.want {
			t.Errorf("%s: connects: %v, want %v", c.name, got, c.want)
		}
	}
}

func TestOwnClientsAndLinksShareTheLimit(t *testing.T) {
	router := routerWithPOP("eu-1", 1)
	count, ok := router.AdmitLink("b0", true)
	if !ok || firstStep(router, search.Connection).Action != search.Connect {
		t.Fatal("one of the first two clients was refused")
	}
	if _, ok := router.AdmitLink("b0", true); ok || firstStep(router, search.Connection).Action != search.GiveUp {
		t.Fatal("a third client was admitted")
	}
	if c := router.Explain(route.Query{App: "web"}, start, 1).Candidates[0]; c.Excluded != route.Full || c.Connections != 2 {
		t.Errorf("explained as %q with %d connections, want full with 2", c.Excluded, c.Connections)
	}
	if _, ok := router.AdmitLink("b0", false); !ok || count.Held() != 2 {
		t.Errorf("a client that cannot be refused: admitted: %v, and links hold %d slots; want true and 2", ok, count.Held())
	}
}

func TestClientWaitsWhileTheOlderProcessAdmits(t *testing.T) {
	for pop, want := range map[string]search.Action{"eu-1": search.WaitForBackend, "us-1": search.Connect, "": search.Connect} {
		router := routerWithPOP(pop, 1)
		router.Slots.SetOlderAdmits(true)
		if got := firstStep(router, search.Connection).Action; got != want {
			t.Errorf("backend of POP %q: action %d, want %d", pop, got, want)
		}
	}
}
