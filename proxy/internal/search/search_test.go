package search_test

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

var start = time.Unix(1_800_000_000, 0)

// newRouter returns a router whose backends have a hard limit of 1.
func newRouter(strict bool, ids ...string) *route.Router {
	var rows mesh.Rows
	for _, id := range ids {
		rows.Backends = append(rows.Backends, []any{id, "web", "eu", "192.0.2.1", int64(80), nil, nil, nil, int64(1), nil})
	}
	router := route.NewRouter(affinity.NewAddresses(0, 0))
	if strict {
		router.Strict()
	}
	router.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, rows, nil), start)
	return router
}

func goal(kind search.Kind) *search.Goal {
	return &search.Goal{Kind: kind, Query: route.Query{App: "web"}, Attempts: 2, Deadline: start.Add(5 * time.Second)}
}

// follow takes all steps of a search in which every connect fails. It returns their actions without repetitions, and
// the time that the search took.
func follow(router *route.Router, g *search.Goal) (actions []search.Action, attempts int, took time.Duration) {
	var s search.Search
	finder, now := search.NewFinder(router), start
	for {
		step := s.Next(finder, g, now, 1)
		switch actions = slices.Compact(append(actions, step.Action)); step.Action {
		case search.GiveUp:
			return actions, s.Attempts(), now.Sub(start)
		case search.Connect:
			step.Choice.Slot.Release(0)
			router.Failed(step.Choice, now)
			s.Failed(step.Choice)
		default:
			now = step.Until
		}
	}
}

func TestSteps(t *testing.T) {
	full := newRouter(false, "a")
	full.Pick(route.Query{App: "web"}, nil, start, 1)
	for _, c := range []struct {
		name     string
		router   *route.Router
		kind     search.Kind
		actions  []search.Action
		attempts int
		took     time.Duration
	}{
		{"no backend", newRouter(false), search.Request, nil, 0, 0},
		{"backends that never worked", newRouter(false, "a", "b", "c"), search.Connection, []search.Action{search.Connect}, 2, 0},
		{"connection to a full backend", full, search.Connection, nil, 0, 0},
		{"request to a full backend", full, search.Request, []search.Action{search.WaitForBackend}, 0, 5 * time.Second},
		{"no right", newRouter(true, "a"), search.Connection, []search.Action{search.WaitForPlace}, 0, time.Second},
	} {
		actions, attempts, took := follow(c.router, goal(c.kind))
		if !slices.Equal(actions, append(c.actions, search.GiveUp)) || attempts != c.attempts || took != c.took {
			t.Errorf("%s: steps %v with %d attempts in %v", c.name, actions, attempts, took)
		}
	}
}

func TestClientTriesAHollowBackendAtTheEndOfItsWait(t *testing.T) {
	for _, wait := range []time.Duration{0, 3 * time.Second} {
		service := make([]any, len(mesh.ServiceColumns))
		service[0] = "web"
		router := newRouter(false)
		router.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, mesh.Rows{
			Backends:     [][]any{{"a", "web", "eu", "192.0.2.1", int64(80), nil, nil, nil, nil, nil}},
			Services:     [][]any{service},
			NamedOptions: [][]any{{"services/web/fallback", "spare"}},
		}, nil), start)
		g := goal(search.Connection)
		g.Deadline = start.Add(wait)
		held := router.Pick(g.Query, nil, start, 1)
		held.Slot.CountUnanswered()
		held.Slot.CountUnanswered()
		router.BeginProbe("a")(true)
		router.BeginProbe("a")(true)
		if actions, attempts, took := follow(router, g); attempts != 1 || took != wait {
			t.Errorf("steps %v with %d attempts in %v, want one after %v", actions, attempts, took, wait)
		}
	}
}

func TestWaitingClientTakesTurnsAtARestartingBackend(t *testing.T) {
	router := newRouter(false, "a")
	worked := router.Pick(route.Query{App: "web"}, nil, start, 1)
	router.Bind(route.Query{App: "web"}, worked, start)
	worked.Slot.Release(0)
	if _, attempts, took := follow(router, goal(search.Connection)); attempts < 20 || attempts > 27 || took != 5*time.Second {
		t.Errorf("%d attempts in %v, want one each 200 ms for 5 s", attempts, took)
	}
}

func TestWaitingClientStaysIfAnotherFindsTheBackendBack(t *testing.T) {
	router, g := newRouter(false, "a"), goal(search.Connection)
	serveAnother := func(now time.Time) {
		choice := router.Pick(g.Query, nil, now, 1)
		choice.Slot.Connected(time.Millisecond)
		router.Bind(g.Query, choice, now)
		choice.Slot.Release(0)
	}
	serveAnother(start)
	var s search.Search
	finder, now := search.NewFinder(router), start
	for s.Attempts() < 3 {
		switch step := s.Next(finder, g, now, 1); step.Action {
		case search.GiveUp:
			t.Fatalf("gave up after %d attempts", s.Attempts())
		case search.Connect:
			step.Choice.Slot.Release(0)
			router.Failed(step.Choice, now)
			if s.Failed(step.Choice); s.Attempts() == 2 {
				serveAnother(now)
			}
		default:
			now = step.Until
		}
	}
}

func TestQueuedRequestWaitsOnlyOnceForANearPlace(t *testing.T) {
	router, g := newRouter(true), goal(search.Request)
	snap := newRouter(true, "far", "near").Snapshot()
	meshtest.EditBackends(&snap.Backends, func(all []mesh.Backend) { all[0].Region, g.Since = "us", start })
	router.Update(snap, start)
	router.Slots.Get("near").Rights().Offer(true)
	var s search.Search
	finder, now := search.NewFinder(router), start
	for range 2 { // the wait for near, and a pause because far has no place either
		now = s.Next(finder, g, now, 1).Until
	}
	router.Slots.Get("far").Rights().AddRights(1)
	if step := s.Next(finder, g, now, 1); step.Action != search.Connect {
		t.Errorf("step %v after %v, want the farther backend", step.Action, now.Sub(start))
	}
}

func TestOnlySoManyWait(t *testing.T) {
	router := newRouter(false, "a")
	router.Pick(route.Query{App: "web"}, nil, start, 1)
	finder, all := search.NewFinder(router), make([]search.Search, 10_001)
	for i := range all {
		if waits := all[i].Next(finder, goal(search.Request), start, 1).Action == search.WaitForBackend; waits != (i < 10_000) {
			t.Fatalf("request %d waits: %v", i, waits)
		}
	}
	all[0].End(finder)
	if step := all[10_000].Next(finder, goal(search.Request), start, 1); step.Action != search.WaitForBackend {
		t.Errorf("step %v after another request has left", step.Action)
	}
}
