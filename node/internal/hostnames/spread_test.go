package hostnames

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/meshtest"
)

func spreadRow(id string) mesh.Backend {
	return mesh.Backend{ID: id, App: "db", Host: name, Addr: netip.AddrPortFrom(netip.Addr{}, 80), Healthy: true, Spread: true}
}

func applyRows(r *Resolver, rows ...mesh.Backend) *mesh.Snapshot {
	return r.Apply(&mesh.Snapshot{Backends: mesh.NewBackends(rows...)}, &mesh.Snapshot{})
}

// idsOf returns the ids of a snapshot, with those that are left out in brackets.
func idsOf(snap *mesh.Snapshot) string {
	var ids []string
	for _, b := range meshtest.Backends(snap.Backends) {
		ids = append(ids, b.ID)
	}
	for _, b := range snap.Left {
		ids = append(ids, "("+b.ID+")")
	}
	return strings.Join(ids, " ")
}

func answerWith(addrs ...string) (a answer) {
	for _, addr := range addrs {
		a.addrs = append(a.addrs, netip.MustParseAddr(addr))
	}
	return a
}

func TestRowReplacesAReplica(t *testing.T) {
	const replaced, both = "own (db)", "db@10.0.0.1 own"
	r := newResolver(t, &zone{})
	r.answers[name], r.answers["db-1"] = answerWith("10.0.0.1", "fd00::1"), answerWith("10.0.0.1")
	unresolved := spreadRow("").Addr
	for what, test := range map[string]struct {
		change func(*mesh.Backend)
		want   string
	}{
		"same server":          {func(*mesh.Backend) {}, replaced},
		"disabled":             {func(b *mesh.Backend) { b.Healthy = false }, replaced},
		"disabled and expired": {func(b *mesh.Backend) { b.Healthy, b.Expired = false, true }, replaced},
		"by its own name":      {func(b *mesh.Backend) { b.Host, b.Addr = "db-1", unresolved }, replaced},
		"only the same id":     {func(b *mesh.Backend) { b.ID, b.App = "db@10.0.0.1", "other" }, "db@10.0.0.1 (db)"},
		"by the shared name":   {func(b *mesh.Backend) { b.Host, b.Addr = name, unresolved }, both},
		"expired":              {func(b *mesh.Backend) { b.Expired = true }, both},
		"deleted":              {func(b *mesh.Backend) { b.Deleted = true }, both},
		"other app":            {func(b *mesh.Backend) { b.App = "other" }, both},
		"other network":        {func(b *mesh.Backend) { b.At = "region:eu" }, both},
	} {
		own := mesh.Backend{ID: "own", App: "db", Addr: netip.MustParseAddrPort("10.0.0.1:80"), Healthy: true}
		test.change(&own)
		if snap := applyRows(r, spreadRow("db"), own); idsOf(snap) != test.want || len(InvalidRows(snap)) > 0 {
			t.Errorf("%s: got %s with %v, want %s", what, idsOf(snap), InvalidRows(snap), test.want)
		}
	}
}

func TestReplicasEndWithTheirName(t *testing.T) {
	needs.Check(t, needs.Hosts)
	const all, none = "db@127.0.0.4 db@127.0.0.5 plain", "plain (db)"
	var z zone
	r, plain := newResolver(t, &z), spreadRow("plain")
	plain.Spread = false
	applyRows(r, spreadRow("db"), plain)
	found, denied := []string{name + " A 127.0.0.5", name + " A 127.0.0.66", name + " A 127.0.0.4"}, []string{}
	for i, step := range []struct {
		records []string
		want    string
	}{{found, all}, {denied, all}, {nil, all}, {denied, all}, {denied, all}, {denied, none}, {nil, none}, {found, all}} {
		z.records.Store(&step.records)
		r.refresh(t.Context(), name, false, func() {})
		if got := idsOf(applyRows(r, spreadRow("db"), plain)); got != step.want {
			t.Errorf("step %d: got %s, want %s", i, got, step.want)
		}
	}
	applyRows(r, spreadRow("db"))
	z.records.Store(&denied)
	for range goneAfter {
		r.refresh(t.Context(), name, false, func() {})
	}
	if _, saved := r.prune(); len(saved) > 0 {
		t.Errorf("a restart would bring back %v", saved)
	}
}

func TestEmptiedNameIsLookedUpOftenForAMinute(t *testing.T) {
	var z zone
	z.records.Store(&[]string{})
	r, row := newResolver(t, &z), spreadRow("db")
	expect := func(state string, want time.Duration, faults int) {
		t.Helper()
		applyRows(r, row)
		for range goneAfter {
			r.refresh(t.Context(), name, false, func() {})
		}
		if got, _ := r.refresh(t.Context(), name, false, func() {}); got != want || len(r.Faults()) != faults {
			t.Errorf("%s: next lookup in %v, faults %v; want %v and %d", state, got, r.Faults(), want, faults)
		}
	}
	expect("never resolved", retryInterval, 1)
	r.answers[name] = answerWith("10.0.0.1")
	expect("emptied", minInterval, 1)
	row.Draining = true
	expect("drained", retryInterval, 0)
	row.Draining, row.Healthy = false, false
	expect("disabled", retryInterval, 0)
	row.Healthy, r.answers[name] = true, answer{emptiedAt: time.Now().Add(-awaitedFor)}
	expect("after a minute", retryInterval, 1)
}

func TestReplicasStayUntilTheFirstAnswerForANewName(t *testing.T) {
	r, row := newResolver(t, &zone{}), spreadRow("db")
	r.answers[name] = answerWith("10.0.0.1", "10.0.0.2")
	inUse := applyRows(r, row)
	row.Host = "new.example"
	if got := idsOf(r.Apply(&mesh.Snapshot{Backends: mesh.NewBackends(row)}, inUse)); got != "db@10.0.0.1 db@10.0.0.2" {
		t.Errorf("got %s", got)
	}
}

func TestLimitsOfReplicas(t *testing.T) {
	r := newResolver(t, &zone{})
	for count, faults := range map[int]int{256: 0, 300: 1} {
		var addrs []netip.Addr
		for i := range count {
			addrs = append(addrs, netip.MustParseAddr(fmt.Sprintf("fd00:1111:2222:3333:4444:5555:6666:%x", 0x1000+i)))
		}
		addrs, _ = r.allowed(addrs, nil)
		r.answers[name] = answer{addrs: addrs}
		snap := applyRows(r, spreadRow(strings.Repeat("a", 215)))
		if snap.Backends.Len() != 256 || len(meshtest.Backends(snap.Backends)[0].ID) != mesh.MaxName || len(r.Faults()) != faults {
			t.Errorf("%d addresses: %d backends, faults %v", count, snap.Backends.Len(), r.Faults())
		}
		if n := len(candidates(addrs)); n != 32 {
			t.Errorf("a row without spread searches %d addresses", n)
		}
	}
}

func TestFarReplicasFollowReports(t *testing.T) {
	r, row := newResolver(t, &zone{}), spreadRow("db")
	row.At, row.Through = "region:eu", "region:eu"
	r.answers[name] = answerWith("10.9.9.9") // another app, in this POP's network
	var reported []string
	r.cfg.Reported, r.cfg.IsReported = func() []string { return reported }, func(id string) bool { return slices.Contains(reported, id) }
	applyRows(r, row)
	for _, step := range []struct {
		reported, want string
		wakes          int
	}{{"db db@x other@10.0.0.2", "db", 0}, {"db@10.0.0.1", "db@10.0.0.1", 1}, {"db@10.0.0.1", "db@10.0.0.1", 0}, {"", "db", 1}} {
		reported, r.wakeup = strings.Fields(step.reported), make(chan struct{}, 1)
		r.Hurry([]string{"db@10.0.0.1"})
		if got := idsOf(applyRows(r, row)); got != step.want || len(r.wakeup) != step.wakes {
			t.Errorf("%+v: got %s and %d wake-ups", step, got, len(r.wakeup))
		}
	}
}
