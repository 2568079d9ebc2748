package search_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/affinitykey"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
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
		affinity, g := route.NewAffinity(time.Hour, 0), goal(c.kind)
		router := route.NewRouter(affinity)
		router.SetKeySource(startingPOP{})
		router.Update(newRouter(false, "a").Snapshot(), start)
		affinity.Keys().Bind(affinitykey.Key{Service: "web", Hash: known}, "", "a", start)
		affinity.Keys().Bind(affinitykey.Key{Service: "web", Hash: late}, "", "b", start)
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
