package monitor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/gossip"
	"github.com/edgeproxy/edgeproxy/gossip/poplist"
	"github.com/edgeproxy/edgeproxy/internal/testkit"
	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/rs/zerolog"
)

var (
	fleetIDs   = []string{"a", "b", "c", "named", "web@10.0.0.1", "web@10.0.0.2"}
	fleetSelf  = mesh.POP{Node: "us", Region: "us"}
	fleetPeers = []mesh.POP{{Node: "eu", Region: "eu"}}
	fleetCheck = mesh.Check{Kind: mesh.CheckTCP, Interval: time.Second, Timeout: time.Second, Rise: 1, Fall: 1}
)

// randomFleet surrounds the monitors of the POP us. Its backends work if their port is 80.
type randomFleet struct {
	random   *rand.Rand
	backends map[string]mesh.Backend
	addrs    int // of each host name
}

func (*randomFleet) Reaches(netip.Addr) bool                   { return true }
func (*randomFleet) UpdateHealth([]api.HealthState, time.Time) {}
func (*randomFleet) POPs() *poplist.List                       { return &poplist.List{} }
func (f *randomFleet) AddrCount(string) (int, bool)            { return f.addrs, true }

func (*randomFleet) DialContext(_ context.Context, _, addr string) (net.Conn, error) {
	if !strings.HasSuffix(addr, ":80") {
		return nil, errors.New("refused")
	}
	near, far := testkit.Pipe()
	return near, far.Close()
}

func oneOf[T any](f *randomFleet, values ...T) T { return values[f.random.IntN(len(values))] }

func (f *randomFleet) backend(id string) mesh.Backend {
	b := mesh.Backend{
		ID: id, App: id, Region: oneOf[geo.Region](f, "us", "eu"), Healthy: f.random.IntN(8) > 0,
		Addr: netip.MustParseAddrPort(oneOf(f, "10.0.0.1:80", "10.0.0.2:80", "10.0.0.1:81")),
		At:   oneOf(f, "", "", "", "", "us", "eu", "region:us", "region:eu"), Checks: oneOf(f, "", mesh.ChecksStrict),
	}
	if strings.HasSuffix(b.At, "eu") {
		b.Through = b.At
	}
	if row, _, isReplica := strings.Cut(id, "@"); isReplica {
		b.Host, b.Spread, b.Row = "web.example", true, row+id // in one row, the order of the first checks would matter
	} else if id == "named" {
		b.Host = "named.example"
	}
	return b
}

// publish gives the monitors a new snapshot, without letting them look at it.
func (f *randomFleet) publish(monitors []*Monitor) {
	snap := &mesh.Snapshot{Self: fleetSelf}
	for i := range 30 { // or most backends would be stale, which leads to the whole pass
		meshtest.AddBackends(&snap.Backends, mesh.Backend{ID: fmt.Sprint(10 + i)})
	}
	var added []string
	for _, id := range slices.Sorted(maps.Keys(f.backends)) {
		if id == "named" && f.addrs == 0 {
			snap.Left = append(snap.Left, f.backends[id])
			continue
		}
		meshtest.AddBackends(&snap.Backends, f.backends[id])
		if _, existed := monitors[0].router.Snapshot().Backend(id); !existed {
			added = append(added, id)
		}
	}
	for _, m := range monitors {
		m.router.Update(snap, time.Now())
		m.FollowSnapshot(added, time.Now())
	}
}

// change makes one random change, and delivers a report of the POP eu.
func (f *randomFleet) change(monitors []*Monitor, seq uint64) {
	id, report := oneOf(f, fleetIDs...), gossip.Load{Life: 1, Seq: seq}
	kept := maps.Clone(f.backends)
	switch what := oneOf(f, "put", "put", "remove", "resolve", "verdict", "no verdict", "members"); what {
	case "put", "remove":
		if f.backends[id] = f.backend(id); what == "remove" {
			delete(f.backends, id)
		}
		f.publish(monitors)
		if isUndone := f.random.IntN(2) == 0; isUndone {
			f.backends = kept
			f.publish(monitors)
		}
	case "resolve":
		f.addrs = f.random.IntN(3)
		f.publish(monitors)
	case "members":
		members := oneOf(f, nil, fleetPeers, fleetPeers, []mesh.POP{{Node: "eu", Region: "us"}})
		for _, m := range monitors {
			m.SetMembers(members)
		}
	case "verdict":
		report.Verdicts = map[string]gossip.LoadVerdict{id: {Up: oneOf(f, true, false)}}
	case "no verdict":
		report.Unchecked = []string{id}
	}
	for _, m := range monitors {
		m.MergeRemote("eu", report, time.Now())
	}
}

// judgement describes the monitor's own verdicts, and the states in its router.
func judgement(m *Monitor) (text string) {
	for _, id := range fleetIDs {
		own, isChecked := m.own.all[id]
		text += fmt.Sprintf("\n%s: checked %v, up %v", id, isChecked, own.Up)
		if b, ok := m.router.Snapshot().Backend(id); ok {
			_, _, state := m.router.Load(b, time.Now())
			text += ", " + string(state)
		}
	}
	return text
}

// start returns a monitor whose checks run until the test ends. The test takes the place of Run.
func (f *randomFleet) start(t *testing.T) *Monitor {
	m := New(Config{Self: fleetSelf, DefaultCheck: fleetCheck, POPs: f}, route.NewRouter(affinity.NewAddresses(0, 0)), f, f, zerolog.Nop())
	m.UseNames(f, func([]string) {})
	m.SetMembers(fleetPeers)
	var checks sync.WaitGroup
	checks.Go(func() { _ = m.checker.Run(t.Context()) })
	t.Cleanup(checks.Wait)
	return m
}

// afterChecks is longer than an interval of fleetCheck.
const afterChecks = 1100 * time.Millisecond

// runOnce is one turn of Run.
func runOnce(m *Monitor) {
	select {
	case <-m.checker.Changed():
		m.mustMerge = true
	default:
	}
	m.update(time.Now())
}

func TestDifferencesGiveTheResultOfTheWholePass(t *testing.T) {
	needs.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		f := &randomFleet{random: rand.New(rand.NewPCG(1, 2)), backends: map[string]mesh.Backend{}}
		partial, whole := f.start(t), f.start(t)
		for step := range uint64(2000) {
			if step%100 == 0 {
				clear(f.backends)
			}
			f.change([]*Monitor{partial, whole}, step+1)
			for range 2 { // the first assigns the checks, and the second has their results
				time.Sleep(afterChecks)
				runOnce(partial)
				whole.checkers, whole.mustMerge = nil, true
				runOnce(whole)
			}
			if got, want := judgement(partial), judgement(whole); got != want {
				t.Fatalf("step %d, by differences:%s\nby the whole pass:%s\nbackends: %+v", step, got, want, f.backends)
			}
			var results []sqlite.Verdict
			for _, id := range partial.board.Backends() {
				for _, v := range partial.board.Verdicts(id) {
					results = append(results, sqlite.Verdict{POP: v.POP, Backend: id, Up: v.Up, Since: v.Since, Why: v.Why})
				}
			}
			if got := partial.CheckResults(); got.Len() != len(results) || slices.ContainsFunc(results, func(v sqlite.Verdict) bool {
				return got.Get(v.Key()) == nil || *got.Get(v.Key()) != v
			}) {
				t.Fatalf("step %d: the %d rows of backend_health are not these: %+v", step, got.Len(), results)
			}
		}
	})
}

func TestNameThatFailedInASkippedSnapshotIsUpAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := mesh.Backend{ID: "named", Host: "named.example", Addr: netip.MustParseAddrPort("10.0.0.1:80"), At: "us", Healthy: true}
		f := &randomFleet{backends: map[string]mesh.Backend{b.ID: b}}
		m := f.start(t)
		resolve := func(addrs int) {
			f.addrs = addrs
			f.publish([]*Monitor{m})
		}
		resolve(1)
		runOnce(m)
		time.Sleep(afterChecks)
		runOnce(m)

		resolve(0) // between assignChecks and mergeLocal
		m.mustMerge = true
		m.mergeLocal(time.Now())
		resolve(1)
		time.Sleep(afterChecks)
		runOnce(m)
		if down := m.router.Down(); len(down) > 0 {
			t.Errorf("%q is down: %+v", down, m.Verdicts(b.ID))
		}
	})
}
