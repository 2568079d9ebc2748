package queue_test

import (
	"cmp"
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/internal/queue"
	"github.com/edgeproxy/edgeproxy/proxy/internal/search"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// pop has the backends a and b of the app web, and c of the app next. Each has one place, and a and b are full.
type pop struct {
	queue.Set
	router *route.Router
	a, b   route.Choice
}

func withPOP(t *testing.T, test func(*testing.T, *pop)) {
	synctest.Test(t, func(t *testing.T) {
		p := &pop{router: route.NewRouter(affinity.NewAddresses(time.Hour, 0))}
		p.Finder = search.NewFinder(p.router)
		p.sendShopTo("web")
		p.a, p.b = (<-p.ask(t.Context(), "web", "a")).Choice, (<-p.ask(t.Context(), "web", "b")).Choice
		test(t, p)
	})
}

func (p *pop) sendShopTo(app string) {
	var rows mesh.Rows
	for id, app := range map[string]string{"a": "web", "b": "web", "c": "next"} {
		rows.Backends = append(rows.Backends, []any{id, app, "eu", "192.0.2.1", int64(80), nil, nil, nil, int64(1), nil})
	}
	snap := mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, rows, nil)
	snap.Services = []mesh.Service{{App: "shop", SendTo: mesh.Shares{{App: app, Parts: mesh.AllParts}}}}
	p.router.Update(snap, time.Now())
}

// ask starts a request, which may name its backend, and returns when it has a place or waits.
func (p *pop) ask(ctx context.Context, app, backend string) <-chan search.Step {
	return p.askSince(ctx, app, backend, time.Now())
}

func (p *pop) askSince(ctx context.Context, app, backend string, since time.Time) <-chan search.Step {
	return p.askFor(ctx, &search.Goal{Query: route.Query{App: app}, Unbound: true, Only: route.Only{Backend: backend}, Since: since})
}

func (p *pop) askFor(ctx context.Context, g *search.Goal) <-chan search.Step {
	g.Kind, g.Attempts, g.Deadline = search.Request, 2, cmp.Or(g.Deadline, g.Since.Add(5*time.Second))
	result := make(chan search.Step, 1)
	go func() {
		var s search.Search
		defer s.End(p.Finder)
		step := p.Next(&s, g, time.Now())
		if step.IsWait() {
			step = p.Await(ctx, &s, g, step)
		}
		result <- step
	}()
	synctest.Wait()
	return result
}

// want checks that a request has got this backend by now, or has given up if it is "".
func want(t *testing.T, name string, request <-chan search.Step, backend string) {
	t.Helper()
	if synctest.Wait(); len(request) == 0 {
		t.Fatalf("%s still waits", name)
	}
	got := ""
	if step := <-request; step.Action == search.Connect {
		got = step.Choice.Backend.ID
	}
	if got != backend {
		t.Fatalf("%s got %q, want %q", name, got, backend)
	}
}

func TestOldestRequestOfAnyServiceGetsThePlaceAtOnce(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		var all []<-chan search.Step
		for i := range 20 {
			all = append(all, p.ask(t.Context(), []string{"web", "shop"}[i%2], ""))
			time.Sleep(7 * time.Millisecond)
		}
		want(t, "a request for another app", p.ask(t.Context(), "next", ""), "c")
		for i, request := range all {
			p.Release(p.a, 0)
			want(t, fmt.Sprint("request ", i), request, "a")
		}
		if p.IsWaiting("web") {
			t.Error("the queue is not empty")
		}
	})
}

func TestPlaceThatIsFreedElsewhereGoesToTheOldest(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		first := p.ask(t.Context(), "web", "")
		p.a.Slot.Release(0)
		second := p.ask(t.Context(), "web", "")
		want(t, "the first", first, "a")
		p.b.Slot.Release(0)
		time.Sleep(100 * time.Millisecond)
		want(t, "the second", second, "b")
	})
}

// queueJobs starts requests that may wait for an hour, and lets them wait for ten seconds.
func (p *pop) queueJobs(ctx context.Context, count int) (all []<-chan search.Step) {
	for range count {
		all = append(all, p.askFor(ctx, &search.Goal{Query: route.Query{App: "web"}, Unbound: true, Since: time.Now(), Deadline: time.Now().Add(time.Hour)}))
	}
	time.Sleep(10 * time.Second)
	return all
}

func TestAllJobsSoonFindANewBackend(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		jobs := p.queueJobs(t.Context(), 100)
		unlimited := []any{"d", "web", "eu", "192.0.2.1", int64(80), nil, nil, nil, nil, nil}
		p.router.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, mesh.Rows{Backends: [][]any{unlimited}}, nil), time.Now())
		time.Sleep(100 * time.Millisecond)
		for i, job := range jobs {
			want(t, fmt.Sprint("job ", i), job, "d")
		}
	})
}

func TestJobThatIsLeftAloneSoonFindsAPlace(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		others, leave := context.WithCancel(t.Context())
		p.queueJobs(others, 100)
		last := p.queueJobs(t.Context(), 1)[0]
		leave()
		synctest.Wait()
		p.a.Slot.Release(0)
		time.Sleep(100 * time.Millisecond)
		want(t, "the last job", last, "a")
	})
}

func TestWaitingJobsAreNoNewDemand(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		p.queueJobs(t.Context(), 20)
		var rates map[reports.AppRegion]float64
		for range 50 {
			time.Sleep(reports.Every)
			rates = p.router.Rates(time.Now())
		}
		if rate := rates[reports.AppRegion{App: "web", Region: "eu"}]; rate > 1 {
			t.Errorf("%.0f new clients a second", rate)
		}
	})
}

func TestPlacePassesRequestsThatCannotTakeIt(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		ctx, leave := context.WithCancel(t.Context())
		left, needsB, last := p.ask(ctx, "web", ""), p.ask(t.Context(), "web", "b"), p.ask(t.Context(), "web", "")
		leave()
		want(t, "the client that left", left, "")
		p.Release(p.a, 0)
		want(t, "the last", last, "a")
		time.Sleep(5 * time.Second)
		want(t, "the request whose time is over", needsB, "")
	})
}

func TestRepeatedRequestKeepsItsTurn(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		p.ask(t.Context(), "web", "")
		repeated := p.askSince(t.Context(), "web", "", time.Now().Add(-time.Second))
		p.Release(p.a, 0)
		want(t, "the repeated request", repeated, "a")
	})
}

func TestRequestFollowsItsServiceToAnotherQueue(t *testing.T) {
	withPOP(t, func(t *testing.T, p *pop) {
		c, old := (<-p.ask(t.Context(), "next", "")).Choice, p.ask(t.Context(), "shop", "")
		time.Sleep(time.Millisecond)
		p.sendShopTo("next")
		p.ask(t.Context(), "shop", "")
		time.Sleep(100 * time.Millisecond)
		p.Release(c, 0)
		want(t, "the request from before the change", old, "c")
	})
}

func TestWasteGivesSixteenSlotsToTheNewestUnlessItIsOld(t *testing.T) {
	for age, credits := range map[time.Duration]int{time.Second: 16, time.Minute: 0} {
		withPOP(t, func(t *testing.T, p *pop) {
			p.Wasted("web")
			time.Sleep(age)
			var all []<-chan search.Step
			for range 20 {
				all = append(all, p.ask(t.Context(), "web", ""))
			}
			for i := range credits {
				p.Release(p.a, 0)
				want(t, "the newest", all[len(all)-1-i], "a")
			}
			p.Release(p.a, 0)
			want(t, "the oldest", all[0], "a")
		})
	}
}
