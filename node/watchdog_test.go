package node

import (
	"database/sql"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/node/internal/readiness"
)

// TestStuckInApply: the loop that stores records from other POPs blocks for ever at a lock.
// Clients are still served. The watchdog replaces the data layer. The new one gets what was
// written meanwhile, and sends its own changes.
func TestStuckInApply(t *testing.T) {
	needs.Slow(t)
	parallelInRealTime(t)
	quick := readiness.WatchdogLimits{Interval: 50 * time.Millisecond, StuckAfter: 100, StopTimeout: 5 * time.Second}
	a := startWith(t, quick)
	b := startWith(t, quick, "EDGEPROXY_JOIN="+a.Addrs().Gossip)
	backend := greeter(t, "hello")
	add := func(n *Node, id string) {
		t.Helper()
		set := api.Patch{ID: new(id), App: new("web"), Region: new("sa"), Addr: new(backend)}
		if _, err := n.CreateBackend(t.Context(), set); err != nil {
			t.Fatal(err)
		}
	}
	add(a, "before")
	until(t, "b routes to what a was told", func() bool { return b.routes("before") })

	stuck := b.db.Replication()
	defer stuck.Stall()()
	add(a, "meanwhile")
	until(t, "the loop is at work", func() bool { return stuck.Loops()[0].At()%2 == 1 })
	until(t, "b was mended", func() bool {
		if got := ask(t, b.Addrs().Listen); got != "hello" {
			t.Errorf("a client of b got %q", got)
		}
		return b.db.Replication() != stuck
	})
	until(t, "b routes to what a was told meanwhile", func() bool { return b.routes("meanwhile") })
	add(b, "after")
	until(t, "a routes to what b was told afterwards", func() bool { return a.routes("after") })
	until(t, "b is ready", func() bool { return len(b.readiness.NotReady()) == 0 })
	until(t, "b knows both alive", func() bool {
		members := b.db.Replication().Members()
		return len(members) == 2 && !slices.ContainsFunc(members, func(m api.Member) bool { return m.Status != "alive" })
	})
}

// The clean-up of startWith fails the test if Run returns an error.
func TestAStopBetweenTwoDataLayersIsOrderly(t *testing.T) {
	never := readiness.WatchdogLimits{Interval: time.Hour, StuckAfter: 1, StopTimeout: time.Minute}
	old := startWith(t, never).db.Current()
	old.Abandon(time.Minute)
	if err := old.Store.Close(); err != nil { // Abandon does not wait for that
		t.Fatal(err)
	}
}

func TestLockTimeoutIsAStepOfALoopThatWaits(t *testing.T) {
	needs.Slow(t)
	parallelInRealTime(t)
	never := readiness.WatchdogLimits{Interval: time.Hour, StuckAfter: 1, StopTimeout: time.Minute}
	a := startWith(t, never)
	b := startWith(t, never, "EDGEPROXY_JOIN="+a.Addrs().Gossip)
	const insert = "INSERT INTO backends (id, app, region, wg_ip, port) VALUES ('web-1', 'web', 'sa', '127.0.0.1', 1)"
	execute(t, a, insert)
	until(t, "b has the backend", func() bool { return b.routes("web-1") })
	defer b.db.Replication().Stall()()
	execute(t, a, "UPDATE backends SET weight = 2")
	apply := watchedPOP{b.parts}.DataLayer().Loops()[1]
	until(t, "the loop waits", func() bool { return apply.Look() > 10 })

	holder, err := sql.Open(sqlite.Driver, b.db.Store().Path())
	if err != nil {
		t.Fatal(err)
	}
	defer holder.Close()
	if _, err := holder.Exec("PRAGMA busy_timeout = 60000; BEGIN IMMEDIATE"); err != nil {
		t.Fatal(err)
	}
	if err := b.db.Store().Write(t.Context(), func(*sqlite.Tx) error { return nil }); !errors.Is(err, sqlite.ErrLocked) {
		t.Fatalf("a write has returned %v, want a lock timeout", err)
	}
	if looks := apply.Look(); looks != 0 {
		t.Errorf("the loop %s counts as stuck for %d checks", apply.Name, looks)
	}
}

func (n *Node) routes(id string) bool {
	_, ok := n.router.Snapshot().Backend(id)
	return ok
}

func until(t *testing.T, what string, check func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !check(); <-time.After(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}
