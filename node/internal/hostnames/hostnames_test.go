package hostnames

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/testkit/needs"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/miekg/dns"
	"github.com/rs/zerolog"
)

const name = "db.example."

// zone is a DNS server that answers every question with its records, and fails if they are nil.
type zone struct {
	records atomic.Pointer[[]string]
	passing atomic.Value // string: the addresses that pass their check; unset: all
	forIPv6 atomic.Value // string: "silence" or "failure" in the place of an answer

	stale   atomic.Pointer[[]string] // replaces records in each fourth lookup, if set
	lookups atomic.Int32             // questions for IPv4
}

func (z *zone) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	reply := new(dns.Msg).SetReply(q)
	reply.RecursionAvailable = true
	records := *z.records.Load()
	if q.Question[0].Qtype == dns.TypeA && z.lookups.Add(1)%4 == 0 && z.stale.Load() != nil {
		records = *z.stale.Load()
	}
	if how := z.forIPv6.Load(); how != nil && q.Question[0].Qtype == dns.TypeAAAA {
		if records = nil; how == "silence" {
			return
		}
	}
	if records == nil {
		reply.Rcode = dns.RcodeServerFailure
	}
	for _, text := range records {
		if rr, _ := dns.NewRR(text); rr.Header().Rrtype == q.Question[0].Qtype || rr.Header().Rrtype == dns.TypeCNAME {
			reply.Answer = append(reply.Answer, rr)
		}
	}
	_ = w.WriteMsg(reply)
}

func newResolver(t *testing.T, z *zone) *Resolver {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	go dns.ActivateAndServe(nil, conn, z)
	return New(Config{
		File: filepath.Join(t.TempDir(), "hosts"),
		Dial: func(_ context.Context, network, _ string) (net.Conn, error) {
			if network != "udp" {
				return nil, errors.New("only UDP")
			}
			return net.Dial(network, conn.LocalAddr().String())
		},
		Passes: func(_ context.Context, b *mesh.Backend) bool {
			passing, set := z.passing.Load().(string)
			return !set || strings.Contains(passing, b.Addr.String())
		},
		Fall:    func(*mesh.Backend, bool) int { return 1 },
		Refusal: func(a netip.Addr) string { return map[string]string{"127.0.0.66": "not that one"}[a.String()] },
	}, zerolog.Nop())
}

func snapshotWith(host string) *mesh.Snapshot {
	return mesh.NewSnapshot(mesh.POP{Node: "sa"}, mesh.Rows{Backends: [][]any{{"db", "db", "sa", host, int64(5432), nil, nil, nil, nil, nil}}}, nil)
}

func TestAnswersInTurn(t *testing.T) {
	needs.Check(t, needs.Hosts) // the resolver prefers addresses that have a route
	var z zone
	r := newResolver(t, &z)
	r.Apply(snapshotWith(name), &mesh.Snapshot{})
	for _, step := range []struct {
		records     []string
		addr, fault string
		next        time.Duration
	}{
		{[]string{}, "", "no such host", retryInterval},
		{[]string{name + " 30 A 127.0.0.5", name + " 30 A 127.0.0.4", name + " 9 AAAA ::1"}, "127.0.0.4:5432", "", lookupInterval},
		{[]string{name + " 0 A 127.0.0.3", name + " 0 A 127.0.0.4"}, "127.0.0.4:5432", "", lookupInterval},
		{[]string{name + " 5 CNAME other.example.", "other.example. 300 A 127.0.0.7"}, "127.0.0.7:5432", "", lookupInterval},
		{nil, "127.0.0.7:5432", "still using 127.0.0.7: DNS lookup failed", retryInterval},
		{[]string{}, "127.0.0.7:5432", "still using 127.0.0.7: no such host", retryInterval},
		{[]string{name + " 30 A 127.0.0.66"}, "", "not that one", retryInterval},
		{[]string{name + " 30 A 127.0.0.66", name + " 30 A 127.0.0.67"}, "127.0.0.67:5432", "", lookupInterval},
		{[]string{name + " 999999 AAAA ::1"}, "[::1]:5432", "", lookupInterval},
	} {
		z.records.Store(&step.records)
		next, _ := r.refresh(t.Context(), name, false, func() {})
		addr, fault := "", ""
		if b, ok := r.Apply(snapshotWith(name), &mesh.Snapshot{}).Backend("db"); ok {
			addr = b.Addr.String()
		}
		for _, f := range r.Faults() {
			fault = f.Error
		}
		if addr != step.addr || next != step.next || !strings.Contains(fault, step.fault) || step.fault == "" && fault != "" {
			t.Errorf("%+v: got %q, next in %s, fault %q", step, addr, next, fault)
		}
	}
}

func TestBackendKeepsItsAddressUntilTheFirstAnswer(t *testing.T) {
	var z zone
	z.records.Store(&[]string{})
	r, inUse := newResolver(t, &z), snapshotWith("127.0.0.9")
	if b, ok := r.Apply(snapshotWith(name), inUse).Backend("db"); !ok || b.Addr.String() != "127.0.0.9:5432" {
		t.Errorf("before the lookup: %+v", b)
	}
	r.refresh(t.Context(), name, false, func() {})
	if b, ok := r.Apply(snapshotWith(name), inUse).Backend("db"); ok {
		t.Errorf("after the lookup has failed: %+v", b)
	}
}

func addrIn(r *Resolver) string {
	if b, ok := r.Apply(snapshotWith(name), &mesh.Snapshot{}).Backend("db"); ok {
		return b.Addr.String()
	}
	return ""
}

func TestBackendTakesTheAddressThatPasses(t *testing.T) {
	needs.Slow(t)
	var z zone
	r := newResolver(t, &z)
	addrIn(r)
	all := []string{name + " 600 A 127.0.0.1", name + " 600 A 127.0.0.2", name + " 600 A 127.0.0.3", name + " 600 AAAA ::1"}
	for _, step := range []struct {
		what          string
		records       []string
		passing, want string
	}{
		{"the lowest is dead from the start", all, "127.0.0.2:5432", "127.0.0.2:5432"},
		{"another passes too", all, "127.0.0.1:5432 127.0.0.2:5432", "127.0.0.2:5432"},
		{"none passes", all, "", "127.0.0.2:5432"},
		{"only IPv6 passes", all, "[::1]:5432", "[::1]:5432"},
		{"DNS fails", nil, "127.0.0.3:5432", "127.0.0.3:5432"},
		{"DNS is back", all, "127.0.0.2:5432", "127.0.0.2:5432"},
	} {
		if step.want[0] == '[' && !hasRoute(netip.IPv6Loopback()) {
			continue
		}
		z.records.Store(&step.records)
		z.passing.Store(step.passing)
		r.refresh(t.Context(), name, true, func() {})
		_, addrs := r.prune()
		r.save(addrs)
		next := New(r.cfg, zerolog.Nop())
		if addrIn(r) != step.want || addrIn(next) != step.want || !slices.Equal(next.answer(name).addrs, r.answer(name).addrs) {
			t.Errorf("%s: got %q, and in the next process %q of %v; want %q", step.what, addrIn(r), addrIn(next), next.answer(name).addrs, step.want)
		}
	}
}

func TestFailureHurriesTheLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int64
		r := New(Config{File: filepath.Join(t.TempDir(), "hosts"), Refusal: func(netip.Addr) string { return "" }, Dial: func(context.Context, string, string) (net.Conn, error) {
			asked.Store(time.Now().UnixNano())
			return nil, errors.New("no DNS")
		}}, zerolog.Nop())
		addrIn(r)
		go r.Run(t.Context(), func() {})
		time.Sleep(time.Second)
		for id, want := range map[string]bool{"other": false, "db": true} {
			asked.Store(0)
			r.Hurry([]string{id})
			if synctest.Wait(); (asked.Load() != 0) != want {
				t.Errorf("after a failure of %s, DNS is asked: %v", id, !want)
			}
		}
	})
}

func TestBackendLeavesItsAddressOnlyAfterFall(t *testing.T) {
	var z zone
	z.records.Store(&[]string{name + " 600 A 127.0.0.1", name + " 600 A 127.0.0.2"})
	r := newResolver(t, &z)
	r.cfg.Fall = func(_ *mesh.Backend, inDoubt bool) int { return map[bool]int{true: 2}[inDoubt] }
	addrIn(r)
	const first, second = "127.0.0.1:5432", "127.0.0.2:5432"
	for _, step := range []struct {
		what            string
		inDoubt         bool
		passing, want   string
		pause, minPause time.Duration
	}{
		{"the first lookup", false, first, first, lookupInterval, minInterval},
		{"no check without a doubt", false, second, first, lookupInterval, minInterval},
		{"one failure", true, second, first, minInterval, minInterval},
		{"it passes again", false, first, first, lookupInterval, minInterval},
		{"one new failure", true, second, first, minInterval, minInterval},
		{"two in a row", false, second, second, lookupInterval, minInterval},
		{"one failure there", true, "", second, minInterval, minInterval},
		{"none passes", true, "", second, retryInterval, retryInterval},
	} {
		z.passing.Store(step.passing)
		if pause, minPause := r.refresh(t.Context(), name, step.inDoubt, func() {}); addrIn(r) != step.want || pause != step.pause || minPause != step.minPause {
			t.Errorf("%+v: got %s, next in %s to %s", step, addrIn(r), minPause, pause)
		}
	}
}

func TestBackendsOfANameAreCheckedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := New(Config{Passes: func(context.Context, *mesh.Backend) bool { time.Sleep(time.Second); return false }}, zerolog.Nop())
		r.wanted = map[string][]mesh.Backend{name: slices.Repeat([]mesh.Backend{{Healthy: true}}, 20)}
		began := time.Now()
		r.chooseAll(t.Context(), name, &answer{addrs: []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()}}, answer{}, false)
		if took := time.Since(began); took != 2*time.Second {
			t.Errorf("took %s, want the time of two checks", took)
		}
	})
}

func TestServerThatCannotAnswerForIPv6(t *testing.T) {
	needs.Slow(t)
	for _, c := range []struct{ how, before, want string }{
		{"silence", "A 127.0.0.1", "127.0.0.2:5432"},
		{"failure", "A 127.0.0.1", "127.0.0.2:5432"},
		{"failure", "AAAA ::1", "[::1]:5432"}, // the IPv4 address may belong to a later name of the search list
	} {
		var z zone
		r := newResolver(t, &z)
		z.records.Store(&[]string{name + " 5 " + c.before})
		r.refresh(t.Context(), name, false, func() {})
		z.forIPv6.Store(c.how)
		z.records.Store(&[]string{name + " 5 A 127.0.0.2"})
		if r.refresh(t.Context(), name, false, func() {}); addrIn(r) != c.want {
			t.Errorf("%+v: got %q", c, addrIn(r))
		}
	}
}
