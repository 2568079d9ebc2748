package search_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

type startingPOP struct{}

func (startingPOP) AwaitsSessions() bool { return true }

func TestClientsThatWaitForNewsOfTheirKey(t *testing.T) {
	const none, unknown, known, late = 0, 1, 2, 3
	for name, c := range map[string]struct {
		key           uint64
		kind          search.Kind
		first, atLast search.Action
	}{
		"no key":                          {none, search.Request, search.Connect, search.Connect},
		"a known key":                     {known, search.Request, search.Connect, search.Connect},
		"a request with an unknown key":   {unknown, search.Request, search.WaitForBackend, search.WaitForBackend},
		"a connection with one":           {unknown, search.Connection, search.WaitForBackend, search.WaitForBackend},
		"a request for a late backend":    {late, search.Request, search.WaitForBackend, search.Connect},
		"a connection for a late backend": {late, search.Connection, search.WaitForBackend, search.Connect},
	} {
		bindings, g := affinity.NewAddresses(time.Hour, 0), goal(c.kind)
		router := route.NewRouter(bindings)
		router.SetKeySource(startingPOP{})
		router.Update(newRouter(false, "a").Snapshot(), start)
		bindings.Keys().Bind(affinity.Key{Service: "web", Hash: known}, "", "a", start)
		bindings.Keys().Bind(affinity.Key{Service: "web", Hash: late}, "", "b", start)
		g.Query.Key, g.Session.Waits = c.key, true
		var s search.Search
		for i, now := range []time.Time{start, g.Deadline} {
			step := s.Next(search.NewFinder(router), g, now, 1)
			if want := []search.Action{c.first, c.atLast}[i]; step.Action != want {
				t.Errorf("%s: the step after %s is %v, want %v", name, now.Sub(start), step.Action, want)
			}
			if step.Action == search.Connect {
				step.Choice.Slot.Release(0)
			}
		}
	}
}

func TestConnectionsThatWaitForNewsAreLimited(t *testing.T) {
	const unknown, late, limit = 1, 2, 1000
	bindings, g := affinity.NewAddresses(time.Hour, 0), goal(search.Connection)
	router := route.NewRouter(bindings)
	router.SetKeySource(startingPOP{})
	router.Update(newRouter(false, "a").Snapshot(), start)
	bindings.Keys().Bind(affinity.Key{Service: "web", Hash: late}, "", "b", start)
	for _, g.Query.Key = range []uint64{unknown, late} {
		finder, all := search.NewFinder(router), make([]search.Search, limit+1)
		for i := range limit {
			if step := all[i].Next(finder, g, start, 1); !step.IsWait() {
				t.Fatalf("connection %d with the key %d gets the step %v", i, g.Query.Key, step.Action)
			}
		}
		served := all[limit].Next(finder, g, start, 1)
		if served.Action != search.Connect {
			t.Fatalf("the connection beyond the limit with the key %d gets the step %v", g.Query.Key, served.Action)
		}
		served.Choice.Slot.Release(0)
		all[0].End(finder)
		g.Query.Key = late // the unknown key has a backend by now
		if step := new(search.Search).Next(finder, g, start, 1); !step.IsWait() {
			t.Errorf("after a connection has left, the next gets the step %v", step.Action)
		}
	}
}
