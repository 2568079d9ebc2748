package route

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/geo"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"github.com/edgeproxy/edgeproxy/proxy/route/internal/marks"
	"github.com/edgeproxy/edgeproxy/proxy/route/reports"
)

// keyedPOP is a POP whose service web has an affinity key. Each backend has two slots, and its app is its id without the
// last two characters.
type keyedPOP struct {
	*Router
	now time.Time
}

func newKeyedPOP(ttl time.Duration, options []string, ids ...string) *keyedPOP {
	p := &keyedPOP{NewRouter(affinity.NewAddresses(ttl, 0)), time.Unix(1e9, 0)}
	p.setRows(options, ids...)
	return p
}

func (p *keyedPOP) setRows(options []string, ids ...string) { p.setRowsWithLimit(options, 2, ids...) }

func (p *keyedPOP) setRowsWithLimit(options []string, hardLimit int64, ids ...string) {
	service := make([]any, len(mesh.ServiceColumns))
	service[0] = "web"
	rows := mesh.Rows{Services: [][]any{service}}
	for _, o := range options {
		name, value, _ := strings.Cut(o, "=")
		rows.NamedOptions = append(rows.NamedOptions, []any{"services/web/" + name, value})
	}
	for _, id := range ids {
		rows.Backends = append(rows.Backends, []any{id, id[:len(id)-2], "eu", "10.0.0.1", int64(80), nil, nil, int64(100), hardLimit, nil})
	}
	p.Update(mesh.NewSnapshot(mesh.POP{Node: "eu-1", Region: "eu"}, rows, nil), p.now)
}

func roomQuery(room int) Query {
	return Query{App: "web", Key: mesh.Hash(fmt.Sprint(room)), Client: netip.MustParseAddr("192.0.2.1"), Waits: true}
}

// hold picks for a request that has waited for a time, and keeps its slot.
func (p *keyedPOP) hold(room int, waited time.Duration) Choice {
	return p.PickSession(roomQuery(room), affinity.Session{Waits: true, Waited: waited}, p.now, uint64(room)+uint64(p.now.UnixNano()))
}

// visit returns the backends of the rooms 0 to n-1, each for a request that ends at once.
func (p *keyedPOP) visit(n int) (backends []string) {
	for room := range n {
		c := p.hold(room, 0)
		p.Bind(roomQuery(room), c, p.now)
		c.Slot.Release(0)
		backends = append(backends, c.Backend.ID)
	}
	return backends
}

// retry serves a request of a room by another backend than that of its first attempt.
func (p *keyedPOP) retry(room int, first Choice) {
	c := p.Pick(roomQuery(room), []*Slot{first.Slot}, p.now, 0)
	p.Bind(roomQuery(room), c, p.now)
	c.Slot.Release(0)
}

var fourBackends = []string{"web-1", "web-2", "web-3", "web-4"}

func TestPOPsAgreeOnNewKeysAndKeepThemWhenABackendIsAdded(t *testing.T) {
	a, b := newKeyedPOP(time.Hour, nil, fourBackends...), newKeyedPOP(time.Hour, nil, fourBackends...)
	b.now = b.now.Add(time.Second)
	before := a.visit(40)
	if other := b.visit(40); !slices.Equal(before, other) || len(slices.Compact(slices.Sorted(slices.Values(before)))) != 4 {
		t.Fatalf("the POPs choose %v and %v", before, other)
	}
	a.setRows(nil, "web-1", "web-2", "web-3", "web-4", "web-5")
	if after := a.visit(80); !slices.Equal(before, after[:40]) || !slices.Contains(after[40:], "web-5") {
		t.Errorf("%v has become %v", before, after)
	}
}

func TestPOPThatPassesOverABusyBackendYieldsToOneThatDoesNot(t *testing.T) {
	busy, calm := newKeyedPOP(time.Hour, nil, fourBackends...), newKeyedPOP(time.Hour, nil, fourBackends...)
	busy.setRowsWithLimit(nil, 100, fourBackends...)
	busy.SetRoundTrips(map[geo.Region]time.Duration{"us": 150 * time.Millisecond})
	calm.now = calm.now.Add(75 * time.Millisecond) // just before the other's binding arrives
	preferred := calm.hold(1, 0)
	busy.Learn(reports.Report{POP: "eu-2", Seq: 1, At: busy.now, Counts: map[string]int64{preferred.Backend.ID: 20}}, busy.now)
	first, second := busy.hold(1, 0), busy.hold(1, 0)
	_, wait := busy.ProvisionalKey(roomQuery(1), busy.now)
	if preferred.IsProvisional || first.Slot.ID == preferred.Slot.ID || !first.IsProvisional || !second.IsProvisional || wait != 200*time.Millisecond {
		t.Fatalf("one POP chooses %+v, and the other %+v and %+v, for %s", preferred, first, second, wait)
	}
	ofBusy, ofCalm := busy.keys.TakeNews()[0], calm.keys.TakeNews()[0]
	busy.keys.Merge(ofCalm, calm.now)
	calm.keys.Merge(ofBusy, calm.now)
	for _, p := range []*keyedPOP{busy, calm} {
		if backend, wait := p.ProvisionalKey(roomQuery(1), calm.now); backend != preferred.Backend.ID || wait != 0 {
			t.Errorf("the key is at %s, and its clients wait for %s", backend, wait)
		}
	}
}

func TestKeyMovesOnlyIfItsBackendFailsOrIsTakenOut(t *testing.T) {
	for name, c := range map[string]struct {
		event func(p *keyedPOP, first Choice)
		moves bool
	}{
		"a broken response": {func(p *keyedPOP, first Choice) { p.retry(1, first) }, false},
		"a failed connect": {func(p *keyedPOP, first Choice) {
			p.Failed(first, p.now)
			p.retry(1, first)
		}, true},
		"failed connects to all backends": {func(p *keyedPOP, c Choice) {
			for tried := []*Slot{}; c.Backend != nil; c = p.Pick(roomQuery(1), tried, p.now, 0) {
				p.Failed(c, p.now)
				tried = append(tried, c.Slot)
			}
		}, false},
		"a failed connect of another client": {func(p *keyedPOP, first Choice) { p.Failed(first, p.now) }, false},
		"down": {func(p *keyedPOP, first Choice) {
			p.Judge([]HealthStatus{{Backend: first.Backend.ID, Down: true}}, p.now)
		}, true},
		"removed": {func(p *keyedPOP, first Choice) {
			p.setRows(nil, slices.DeleteFunc(slices.Clone(fourBackends), func(id string) bool { return id == first.Backend.ID })...)
		}, true},
	} {
		p := newKeyedPOP(time.Hour, nil, fourBackends...)
		first := p.hold(1, 0)
		first.Slot.Release(0)
		c.event(p, first)
		explained, next := p.Explain(roomQuery(1), p.now, 0), p.hold(1, 0)
		if moved := next.Backend.ID != first.Backend.ID; moved != c.moves || explained.Chosen != next.Backend.ID {
			t.Errorf("after %s, the key goes from %s to %s, and explain says %s", name, first.Backend.ID, next.Backend.ID, explained.Chosen)
		}
	}
}

func TestKeyAtAFullBackend(t *testing.T) {
	for name, c := range map[string]struct {
		ttl, waited time.Duration
		waits       bool
	}{
		"with a TTL":                {time.Hour, time.Minute, true},
		"without one":               {0, time.Second, true},
		"without one, after a wait": {0, 2 * time.Second, false},
	} {
		p := newKeyedPOP(c.ttl, nil, fourBackends...)
		first, second, third := p.hold(1, 0), p.hold(1, 0), p.hold(1, c.waited)
		if waits := third.Backend == nil && third.Awaits == first.Slot; second.Slot != first.Slot || waits != c.waits {
			t.Errorf("%s: the third request gets %+v", name, third)
		}
		if first.Slot.Release(0); p.hold(1, 0).Slot != first.Slot {
			t.Errorf("%s: the key has moved", name)
		}
	}
}

func TestNewKeysSkipFullBackendsAndWaitIfAllAre(t *testing.T) {
	p := newKeyedPOP(time.Hour, nil, fourBackends...)
	p.Learn(reports.Report{POP: "eu-2", Seq: 1, At: p.now}, p.now)
	var held []Choice
	for room := range 8 {
		if held = append(held, p.hold(room, 0)); held[room].Backend == nil || held[room].IsProvisional {
			t.Fatalf("room %d waits beside a free slot", room)
		}
	}
	if c := p.hold(8, 0); c.Backend != nil {
		t.Fatalf("the ninth room gets %s", c.Backend.ID)
	}
	if held[3].Slot.Release(0); p.hold(8, 0).Slot != held[3].Slot {
		t.Error("it does not get the first free slot")
	}
}

func TestConnectionTakesItsKeyAlongIfItsBackendIsFull(t *testing.T) {
	p := newKeyedPOP(time.Hour, []string{"affinity_key=address"}, "web-1", "web-2")
	connect := func(client string) Choice {
		return p.Pick(Query{App: "web", Client: netip.MustParseAddr(client), IsTCP: true, Waits: true}, nil, p.now, 0)
	}
	first, second, third := connect("2001:db8::1"), connect("2001:db8::2"), connect("2001:db8::3")
	if first.Slot != second.Slot || third.Backend == nil || third.Slot == first.Slot || !third.IsBound() {
		t.Fatalf("the connections of one /64 get %+v, %+v and %+v", first, second, third)
	}
	if first.Slot.Release(0); connect("2001:db8::4").Slot != third.Slot {
		t.Error("the key has stayed")
	}
	connect("2001:db8::5")
	if c := connect("2001:db8::6"); c.Backend != nil {
		t.Errorf("the fifth connection gets %s", c.Backend.ID)
	}
}

func TestBindingBeatsPercentagesWhileItsAppHasOne(t *testing.T) {
	all := []string{"web-1", "web-2", "next-1"}
	p := newKeyedPOP(time.Hour, nil, all...)
	before := p.visit(40)
	p.setRows([]string{"send_to=web=50,next=50"}, all...)
	if after := p.visit(80); !slices.Equal(before, after[:40]) || !slices.Contains(after[40:], "next-1") || !slices.Contains(after[40:], "web-1") {
		t.Errorf("beside a canary, %v has become %v", before, after)
	}
	for room, backend := range p.visit(80) {
		if app := p.UsualApp(roomQuery(room), p.now); !strings.HasPrefix(backend, app) || p.AppFor(roomQuery(room), Only{}, nil, p.now) != app {
			t.Fatalf("room %d is at %s, but the cache or the queue takes it for one of %s", room, backend, app)
		}
	}
	p.setRows([]string{"send_to=web=100,next=0"}, all...)
	if after := p.visit(80); slices.Contains(after, "next-1") {
		t.Errorf("after the canary's end, the rooms are at %v", after)
	}
}

func TestResponseBindsOnlyAKeyWithoutAWorkingBackend(t *testing.T) {
	p, q := newKeyedPOP(time.Hour, nil, fourBackends...), roomQuery(0)
	for _, step := range []struct{ assigner, want string }{{"web-2", "web-2"}, {"web-3", "web-2"}} {
		if p.AssignKey(Query{App: "web"}, q.Key, step.assigner, p.now); p.visit(1)[0] != step.want {
			t.Errorf("after a response of %s, the key is not at %s", step.assigner, step.want)
		}
	}
	p.Judge([]HealthStatus{{Backend: "web-2", Down: true}}, p.now)
	if p.AssignKey(Query{App: "web"}, q.Key, "web-4", p.now); p.Explain(q, p.now, 0).Reason != ReasonKey || p.visit(1)[0] != "web-4" {
		t.Error("the key of a backend that is down is not assigned anew")
	}
}

func TestOpenConnectionRenewsOnlyItsOwnBinding(t *testing.T) {
	p := newKeyedPOP(time.Minute, nil, fourBackends...)
	backends := p.visit(2)
	p.now = p.now.Add(50 * time.Second)
	p.RenewKey(roomQuery(0), backends[0], p.now)
	p.RenewKey(roomQuery(1), "another", p.now)
	p.now = p.now.Add(50 * time.Second)
	if kept, ended := p.Explain(roomQuery(0), p.now, 0), p.Explain(roomQuery(1), p.now, 0); kept.Reason != ReasonKey || ended.Reason != ReasonHash {
		t.Errorf("the reasons are %s and %s", kept.Reason, ended.Reason)
	}
}

func TestKeySettlesAtABackendThatAllPOPsReach(t *testing.T) {
	for _, unreached := range [][2]string{{"web-1", "web-2"}, {"web-1", "web-3"}, {"web-2", "web-3"}} {
		var pops [2]*keyedPOP
		for i := range pops {
			pops[i] = newKeyedPOP(time.Hour, nil, "web-1", "web-2", "web-3")
			c := pops[i].PickUnbound(Query{App: "web"}, Only{Backend: unreached[i]}, nil, pops[i].now, 0)
			for range ejectAfter {
				pops[i].Failed(c, pops[i].now)
			}
		}
		pops[1].keys = pops[0].keys
		var seen []string
		for turn := range 8 {
			seen = append(seen, pops[turn%2].visit(1)[0])
		}
		if seen[6] != seen[7] {
			t.Errorf("without %v, the key goes to %v", unreached, seen)
		}
	}
}

func TestConnectionWithAKeyPassesNoLimitInALargeMesh(t *testing.T) {
	p := newKeyedPOP(time.Hour, []string{"affinity_key=address"}, "web-1", "web-2")
	q := Query{App: "web", Client: netip.MustParseAddr("192.0.2.1"), IsTCP: true, Waits: true}
	first := p.Pick(q, nil, p.now, 0)
	first.Slot.Release(0)
	p.Learn(reports.Report{POP: "eu-2", Seq: 1, At: p.now, Counts: map[string]int64{first.Backend.ID: 2}}, p.now)
	if c := p.Pick(q, nil, p.now, 0); c.Backend == nil || c.Slot == first.Slot {
		t.Errorf("the connection gets %+v", c.Backend)
	}
}

func TestFallbackServesAKeyButDoesNotGetIt(t *testing.T) {
	p := newKeyedPOP(time.Hour, []string{"fallback=sorry"}, "web-1", "web-2", "web-3", "sorry-1")
	before := p.visit(20)
	judge := func(isDown bool) {
		p.Judge([]HealthStatus{{Backend: "web-1", Down: isDown}, {Backend: "web-2", Down: isDown}, {Backend: "web-3", Down: isDown}}, p.now)
	}
	if judge(true); slices.ContainsFunc(p.visit(20), func(id string) bool { return id != "sorry-1" }) {
		t.Fatal("the fallback does not serve the rooms")
	}
	if judge(false); !slices.Equal(p.visit(20), before) {
		t.Error("the rooms have lost their backends")
	}
}

func TestConnectionTakesNoKeyToAFallback(t *testing.T) {
	p := newKeyedPOP(time.Hour, []string{"affinity_key=address", "fallback=sorry"}, "web-1", "sorry-1", "sorry-2")
	q := Query{App: "web", Client: netip.MustParseAddr("192.0.2.1"), IsTCP: true, Waits: true}
	p.Pick(q, nil, p.now, 0)
	p.Judge([]HealthStatus{{Backend: "web-1", Down: true}}, p.now)
	for range 3 { // the last one finds a backend of the fallback full
		p.Pick(q, nil, p.now, 0)
	}
	if k := p.findKey(q, p.now); k.bound != "web-1" {
		t.Errorf("the key is at %s", k.bound)
	}
}

func TestKeyLeavesABackendThatHangsUpForGood(t *testing.T) {
	p := newKeyedPOP(time.Hour, nil, fourBackends...)
	first := p.Slots.Get(p.visit(1)[0])
	p.markHangingUp(first, marks.Hollow, true)
	second := p.visit(1)[0]
	if p.markHangingUp(first, marks.Hollow, false); second == first.ID || p.visit(1)[0] != second {
		t.Errorf("the key has gone from %s to %s, and is at %s", first.ID, second, p.visit(1)[0])
	}
}

func TestKeyWithoutBindingTakesTheBackendOfItsCookie(t *testing.T) {
	p := newKeyedPOP(time.Hour, nil, fourBackends...)
	pick := func(room int, remembered string) (backend string, isAssigned bool) {
		q := roomQuery(room)
		q.KeyToken = affinity.CookieToken("web", remembered)
		c := p.PickSession(q, affinity.Session{Waits: true}, p.now, 0)
		c.Slot.Release(0)
		return c.Backend.ID, p.KeyBinding(q, p.now).IsAssigned
	}
	for room, id := range fourBackends {
		for _, remembered := range []string{id, "web-1"} { // the binding beats the second cookie
			if got, isAssigned := pick(room, remembered); got != id || !isAssigned {
				t.Errorf("with a cookie for %s, room %d gets %s; assigned: %t", remembered, room, got, isAssigned)
			}
		}
	}
	if _, isAssigned := pick(9, "web-9"); isAssigned {
		t.Error("a cookie for a backend that has gone makes a key assigned")
	}
}

func BenchmarkPickKnownKey(b *testing.B) {
	p, q := newKeyedPOP(time.Hour, nil, fourBackends...), roomQuery(0)
	b.ReportAllocs()
	for b.Loop() {
		c := p.PickSession(q, affinity.Session{Waits: true}, p.now, 0)
		p.Bind(q, c, p.now)
		c.Slot.Release(0)
	}
}
