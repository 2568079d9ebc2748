package events

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

func snapshotOf(rows mesh.Rows) *mesh.Snapshot {
	return mesh.NewSnapshot(mesh.POP{Node: "sa-1", Region: "sa"}, rows, nil)
}

func backendRow(id, app string, weight int) []any {
	return []any{id, app, "sa", "10.0.0.1", int64(80), int64(1), int64(weight), int64(1), int64(0), int64(0)}
}

func newTestFeed() *Feed {
	return New("sa-1", 7, func(s *mesh.Service) api.Service { return api.Service{App: s.App} })
}

// read returns the events that a stream has now, in short form.
func read(t *testing.T, s *Stream) string {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	var all []string
	for {
		events, err := s.Next(ctx)
		if err != nil {
			return strings.Join(all, " ")
		}
		for _, e := range events {
			all = append(all, strings.TrimSpace(e.Type+" "+e.Key))
		}
	}
}

// TestChanges: watchers get what has changed, and nothing else.
func TestChanges(t *testing.T) {
	f := newTestFeed()
	s, err := f.Watch("", api.WatchFilter{})
	if err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	service := make([]any, len(mesh.ServiceColumns))
	service[0] = "shop"
	if moved := f.SetSnapshot(snapshotOf(mesh.Rows{Backends: [][]any{backendRow("a", "shop", 1), backendRow("b", "shop", 1)}, Services: [][]any{service}}), now); !slices.Equal(moved, []string{"a", "b"}) {
		t.Errorf("new are %q", moved)
	}
	if got, want := read(t, s), "reset ready change a change b change shop"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	f.UpdateHealth([]api.HealthState{{ID: "a", App: "shop", Down: true, Checks: []api.Verdict{{POP: "sa-1"}}}, {ID: "b"}}, now)
	f.SetMembers([]api.Member{{Name: "sa-1", Status: "alive", RTT: new(1.5)}, {Name: "us-1"}}, now)
	f.SetMembers([]api.Member{{Name: "sa-1", Status: "alive", RTT: new(2.5)}}, now) // a new round-trip time is not an event
	if got, want := read(t, s), "lag change a change sa-1 delete us-1"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	// Neither rows that are read again without a change nor a heartbeat are events.
	again := snapshotOf(mesh.Rows{Backends: [][]any{backendRow("a", "shop", 1), backendRow("b", "blog", 2)}, Services: [][]any{service}})
	meshtest.EditBackends(&again.Backends, func(all []mesh.Backend) { all[0].Registration = &mesh.Registration{POP: "us-1", Heartbeat: now} })
	if moved := f.SetSnapshot(again, now); !slices.Equal(moved, []string{"b"}) {
		t.Errorf("of another app are %q", moved)
	}
	if got, want := read(t, s), "change b"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	f.SetSnapshot(snapshotOf(mesh.Rows{Backends: [][]any{backendRow("aa", "shop", 1)}}), now)
	if got, want := read(t, s), "change aa delete a delete b delete shop"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	f.End("over and out")
	if got := read(t, s); got != "end" {
		t.Errorf("got %s, want the end", got)
	}
	s.Close()
	if _, err := f.Watch("", api.WatchFilter{}); !errors.Is(err, api.ErrUnavailable) || !strings.Contains(err.Error(), "over and out") || f.Watchers() != 0 {
		t.Errorf("after the end: %v, %d watchers", err, f.Watchers())
	}
}

// TestFirstWatcher checks that the first watcher gets what was there before it, and that changes are noted
// before anybody watches.
func TestFirstWatcher(t *testing.T) {
	f := newTestFeed()
	f.SetSnapshot(snapshotOf(mesh.Rows{Backends: [][]any{backendRow("a", "shop", 1), backendRow("b", "shop", 1)}}), time.Now())
	before := f.changed
	f.SetSnapshot(snapshotOf(mesh.Rows{Backends: [][]any{backendRow("b", "shop", 2)}}), time.Now())
	select {
	case <-before:
	default:
		t.Error("a change was not noted")
	}
	for _, from := range []string{"", "now", ""} {
		s, err := f.Watch(from, api.WatchFilter{})
		if err != nil {
			t.Fatal(err)
		}
		want := "reset change b ready"
		if from == "now" {
			want = "ready"
		}
		if got := read(t, s); got != want {
			t.Errorf("from %q: got %s, want %s", from, got, want)
		}
	}
}

// TestStateOfTheAPI: if there are several reasons that keep a backend out of
// routing, GET /api/v1/backends and a watcher report the same one.
func TestStateOfTheAPI(t *testing.T) {
	b := *snapshotOf(mesh.Rows{Backends: [][]any{backendRow("a", "shop", 1)}}).Backends.Get("a")
	if got := backendState(&b).State; got != "up" {
		t.Errorf("state %s, want up", got)
	}
	b.Registration = &mesh.Registration{Failing: "no disk"}
	for _, also := range []struct {
		set  func()
		want string
	}{
		{func() {}, "failing"},
		{func() { b.Expired = true }, "expired"},
		{func() { b.Draining = true }, "draining"},
		{func() { b.Healthy = false }, "unhealthy"},
		{func() { b.Deleted = true }, "deleted"},
	} {
		also.set()
		_, _, why := new(route.Router).Load(&b, time.Now())
		if got := backendState(&b).State; got != also.want || got != string(why) {
			t.Errorf("state %s, the API's %s; want %s", got, why, also.want)
		}
	}
}

// TestMaxWatchers: the number of watchers is limited.
func TestMaxWatchers(t *testing.T) {
	f := newTestFeed()
	for i := range maxWatchers {
		if _, err := f.Watch("now", api.WatchFilter{}); err != nil {
			t.Fatalf("watcher %d: %v", i, err)
		}
	}
	if _, err := f.Watch("now", api.WatchFilter{}); !errors.Is(err, api.ErrUnavailable) {
		t.Errorf("one more: %v", err)
	}
}

// TestRefusedWatcher: a watcher that is refused costs nothing. The log is filled for the first one that
// is served.
func TestRefusedWatcher(t *testing.T) {
	f := newTestFeed()
	f.SetSnapshot(snapshotOf(mesh.Rows{Backends: [][]any{backendRow("a", "shop", 1)}}), time.Now())
	f.End("this POP drains")
	if _, err := f.Watch("", api.WatchFilter{}); !errors.Is(err, api.ErrUnavailable) {
		t.Errorf("watching a POP that drains: %v", err)
	}
	if f.watched {
		t.Error("the backends were encoded for a watcher that was refused")
	}
}

// BenchmarkSetSnapshot measures a change of one of 10,000 backends.
func BenchmarkSetSnapshot(b *testing.B) {
	const n = 10_000
	var snapshots [2]*mesh.Snapshot
	for i := range snapshots {
		var rows mesh.Rows
		for id := range n {
			rows.Backends = append(rows.Backends, backendRow(fmt.Sprintf("b-%05d", id), "shop", 1))
		}
		rows.Backends[n/2] = backendRow(fmt.Sprintf("b-%05d", n/2), "shop", 2+i)
		snapshots[i] = snapshotOf(rows)
	}
	f := newTestFeed()
	f.fillLog()
	for i := 0; b.Loop(); i++ {
		f.SetSnapshot(snapshots[i%2], time.Now())
	}
}

func TestFollowCalmly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(loops.UntilTick(maxFollowInterval)) // so that no periodic call is among those counted
		f, calls := newTestFeed(), make(chan time.Time, 1000)
		go f.FollowCalmly(t.Context(), func() { calls <- time.Now() })
		for weight := range 300 {
			time.Sleep(100 * time.Millisecond)
			f.SetSnapshot(snapshotOf(mesh.Rows{Backends: [][]any{backendRow("a", "shop", weight)}}), time.Now())
			if synctest.Wait(); weight < 5 && len(calls) != weight+2 {
				t.Fatalf("change %d has waited", weight)
			}
		}
		lastChange := time.Now()
		if n := len(calls); n < 30 || n > 45 {
			t.Errorf("%d calls in 30 s", n)
		}
		for (<-calls).Before(lastChange) {
		}
		if late := time.Since(lastChange); late > time.Second {
			t.Errorf("the last change has waited for %s", late)
		}
	})
}

func TestWatchersSeeEachStateOfASleeper(t *testing.T) {
	b := &mesh.Backend{ID: "a", Healthy: true, Registration: &mesh.Registration{}}
	for _, want := range []string{mesh.Asleep, mesh.Starting} {
		next := b.WithFailing(want)
		if got := backendState(next); sameState(b, next) || got.State != want || got.Failing != "" {
			t.Errorf("the change to %s is no event, or has the state %+v", want, got)
		}
		b = next
	}
}
