package ratelimit_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/proxy/ratelimit"
)

var (
	start  = time.Unix(1_800_000_000, 0)
	client = netip.MustParseAddr("203.0.113.7")
	login  = httproute.RateLimit{Route: "/api", Requests: 60, Period: time.Minute}
	strict = httproute.RateLimit{Route: "/login", Requests: 2, Period: time.Minute, Ban: 15 * time.Minute}
	known  = map[ratelimit.SiteLimit]bool{{App: "web", RateLimit: login}: true, {App: "web", RateLimit: strict}: true}
)

// passes sends n requests at once, and returns how many pass.
func passes(t *ratelimit.Table, limit httproute.RateLimit, from netip.Addr, n int, at time.Duration) (passed int) {
	for range n {
		if t.Take(ratelimit.Request{App: "web", Method: "POST", Client: from}, []httproute.RateLimit{limit}, start.Add(at)) == 0 {
			passed++
		}
	}
	return passed
}

func newMesh(n int) (pops []*ratelimit.Table) {
	for range n {
		pops = append(pops, ratelimit.NewTable(start))
		pops[len(pops)-1].SetMesh(n, 0)
	}
	return pops
}

// deliver passes reports to other tables, by way of their JSON.
func deliver(t *testing.T, reports []ratelimit.Report, at time.Duration, to ...*ratelimit.Table) {
	for _, r := range reports {
		var got ratelimit.Report
		if body, err := json.Marshal(r); err != nil || json.Unmarshal(body, &got) != nil || len(body) > 400<<10 {
			t.Fatalf("a report of %d bytes: %v", len(body), err)
		}
		for _, table := range to {
			table.Merge(got, known, start.Add(at))
		}
	}
}

func addr(i int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)})
}

func TestBucketRefillsEvenly(t *testing.T) {
	table := ratelimit.NewTable(start)
	for _, step := range []struct {
		at   time.Duration
		want int
	}{{0, 60}, {999 * time.Millisecond, 0}, {time.Second, 1}, {11 * time.Second, 10}, {time.Hour, 60}} {
		if got := passes(table, login, client, 100, step.at); got != step.want {
			t.Errorf("after %v: %d pass, want %d", step.at, got, step.want)
		}
	}
	r := ratelimit.Request{App: "web", Client: client}
	if wait := table.Take(r, []httproute.RateLimit{login}, start.Add(time.Hour)); wait != 41*time.Second { // 40 were refused before it
		t.Errorf("the client must wait %v", wait)
	}
	if r.App = "shop"; table.Take(r, []httproute.RateLimit{login}, start.Add(time.Hour)) != 0 {
		t.Error("two sites share a count")
	}
}

func TestClientIsAPrefix(t *testing.T) {
	for pair, same := range map[[2]string]bool{
		{"2001:db8::1", "2001:db8::2"}: true, {"2001:db8::1", "2001:db8:0:1::1"}: false,
		{"192.0.2.1", "::ffff:192.0.2.1"}: true, {"192.0.2.1", "192.0.2.200"}: true, {"192.0.2.1", "192.0.3.1"}: false,
	} {
		table := ratelimit.NewTable(start)
		table.SetPrefix(24, 0)
		passes(table, login, netip.MustParseAddr(pair[0]), 60, 0)
		if refused := passes(table, login, netip.MustParseAddr(pair[1]), 1, 0) == 0; refused != same {
			t.Errorf("%v are one client: %t", pair, refused)
		}
	}
}

func TestMethods(t *testing.T) {
	site, form := httproute.RateLimit{Route: "/", Requests: 5, Period: time.Hour}, strict
	for _, c := range []struct {
		counted, method string
		want            int
	}{{"POST", "POST", 2}, {"POST", "post", 2}, {"POST", "GET", 5}, {"GET,PUT", "HEAD", 2}} {
		table, passed := ratelimit.NewTable(start), 0
		form.Methods = c.counted
		take := func(method string) time.Duration {
			return table.Take(ratelimit.Request{Method: method, Client: client}, []httproute.RateLimit{site, form}, start)
		}
		for range 10 {
			if take(c.method) == 0 {
				passed++
			}
		}
		if banned := take("OPTIONS") == form.Ban; passed != c.want || banned != (c.want == 2) {
			t.Errorf("%+v: %d pass; other methods are banned: %t", c, passed, banned)
		}
	}
}

func TestPOPsCountTogether(t *testing.T) {
	for name, c := range map[string]struct {
		pops, visited, perTick int
		partition              bool
		least, most            int
	}{
		"it stays at one POP":   {3, 1, 100, false, 179, 180},
		"it goes round":         {3, 3, 1, false, 179, 195},
		"it bursts at all":      {3, 3, 100, false, 179, 195},
		"it goes round of ten":  {10, 10, 1, false, 179, 195},
		"each side of a cut on": {3, 3, 1, true, 537, 540},
	} {
		pops, passed := newMesh(c.pops), 0
		for at := time.Duration(0); at < 2*time.Minute; at += 250 * time.Millisecond {
			for _, table := range pops[:c.visited] {
				passed += passes(table, login, client, c.perTick, at)
			}
			for i := 0; i < len(pops) && !c.partition; i++ {
				deliver(t, pops[i].News(start.Add(at)), at, append(pops[:i:i], pops[i+1:]...)...)
			}
		}
		if passed < c.least || passed > c.most {
			t.Errorf("%s: %d pass, want %d to %d", name, passed, c.least, c.most)
		}
	}
}

func TestClientWithinTheLimitIsNeverRefused(t *testing.T) {
	pops := newMesh(3)
	for second := range 3600 {
		at, i := time.Duration(second)*time.Second, second/7%3
		if passes(pops[i], login, client, 1, at) != 1 {
			t.Fatalf("refused after %v", at)
		}
		deliver(t, pops[i].News(start.Add(at)), at, pops[(i+1)%3], pops[(i+2)%3])
	}
}

func TestLiftEndsABanForGood(t *testing.T) {
	pops := newMesh(3)
	a, b, away := pops[0], pops[1], pops[2]
	a.SetMesh(3, 5*time.Second) // its clock is ahead
	passes(a, strict, client, 3, 0)
	if list := a.Limited(start); len(list) != 1 || list[0].Banned {
		t.Fatalf("after one refusal: %+v", list)
	}
	passes(a, strict, client, 1, 0)
	deliver(t, a.News(start), 0, b, away)
	if list := b.Limited(start); len(list) != 1 || !list[0].Banned {
		t.Fatalf("after two refusals: %+v", list)
	}
	bans, lift := b.Lift(netip.MustParsePrefix("203.0.113.0/24"), start.Add(time.Second))
	deliver(t, []ratelimit.Report{lift}, time.Second, a)
	if bans != 1 || passes(a, strict, client, 1, time.Second) != 1 || passes(away, strict, client, 1, 10*time.Minute) != 0 {
		t.Fatalf("the lift of %d bans has not reached exactly the POP that got it", bans)
	}
	const later = 11 * time.Minute
	a.Sweep(known, start.Add(later))
	deliver(t, away.Standing(start.Add(later)), later, a, b)
	deliver(t, a.Standing(start.Add(later)), later, away)
	for i, table := range pops {
		if passes(table, strict, client, 4, later) != 2 || passes(table, strict, client, 1, later+14*time.Minute) != 0 {
			t.Errorf("at POP %d the old ban is back, or there is no new one", i)
		}
		if table.Sweep(known, start.Add(time.Hour)); table.Standing(start.Add(time.Hour)) != nil {
			t.Errorf("POP %d still has something to repeat after an hour", i)
		}
	}
}

func TestOnlyTwiceTheLimitGetsABan(t *testing.T) {
	limit := httproute.RateLimit{Route: "/", Requests: 10, Period: 10 * time.Second, Ban: time.Hour}
	for pause, want := range map[time.Duration]bool{950 * time.Millisecond: false, 600 * time.Millisecond: false, 400 * time.Millisecond: true, 0: false} {
		table, banned := ratelimit.NewTable(start), false
		for at := time.Duration(0); at < time.Hour && !banned; at += pause {
			wait := table.Take(ratelimit.Request{Client: client}, []httproute.RateLimit{limit}, start.Add(at))
			if banned = wait >= limit.Ban; pause == 0 { // it obeys Retry-After
				at += wait
			}
		}
		if banned != want {
			t.Errorf("a request each %v: banned: %t", pause, banned)
		}
	}
}

func TestWorkersThatObeyAreNeverBanned(t *testing.T) {
	for _, period := range []time.Duration{time.Second, 3 * time.Second, 10 * time.Second, 47 * time.Second} {
		for _, workers := range []int{2, 3, 9} {
			limit := httproute.RateLimit{Route: "/", Requests: 10, Period: period, Ban: time.Hour}
			table, next, passed := ratelimit.NewTable(start), make([]time.Duration, workers), 0
			for at := time.Duration(0); at < 50*period; at = slices.Min(next) {
				wait, i := table.Take(ratelimit.Request{Client: client}, []httproute.RateLimit{limit}, start.Add(at)), slices.Index(next, at)
				if wait > period {
					t.Fatalf("%d workers at 10/%v: after %v one must wait %v", workers, period, at, wait)
				} else if wait == 0 {
					passed++
				}
				next[i] += (wait + time.Second - 1).Truncate(time.Second) + time.Duration(i+1)*time.Millisecond
			}
			if passed < 480 || passed > 510 {
				t.Errorf("%d workers at 10/%v: %d pass, want about 500", workers, period, passed)
			}
		}
	}
}

func TestBanOutlivesAChangeAndCoversLongerPaths(t *testing.T) {
	table, tighter := ratelimit.NewTable(start), strict
	passes(table, strict, client, 4, 0)
	tighter.Requests, tighter.Ban = 1, time.Hour
	table.Sweep(map[ratelimit.SiteLimit]bool{{App: "web", RateLimit: tighter}: true}, start)
	below := httproute.RateLimit{Route: "/login/x", Requests: 100, Period: time.Second}
	if wait := table.Take(ratelimit.Request{App: "web", Client: client}, []httproute.RateLimit{tighter, below}, start); wait != time.Hour {
		t.Errorf("the client must wait %v", wait)
	}
}

func TestOtherPOPsListARefusedClient(t *testing.T) {
	pops := newMesh(2)
	passes(pops[0], login, client, 61, 0)
	deliver(t, pops[0].News(start), 0, pops[1])
	if soon, later := pops[1].Limited(start.Add(5*time.Second)), pops[1].Limited(start.Add(time.Minute)); len(soon) != 1 || later != nil {
		t.Errorf("it lists %v, and when the bucket is full %v", soon, later)
	}
}

func TestFloodOfAddresses(t *testing.T) {
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before, table := heap(), newMesh(3)[0]
	passes(table, strict, client, 4, 0)
	passes(table, login, client, 60, 0)
	for i := range 300_000 {
		if passes(table, login, addr(i), 1, 0) != 1 {
			t.Fatalf("client %d is refused", i)
		}
	}
	if grown := heap() - before; grown > 10<<20 {
		t.Errorf("the table takes %d bytes", grown)
	}
	if passes(table, login, client, 1, 0)+passes(table, strict, client, 1, 10*time.Minute) != 0 {
		t.Error("the flood has freed a limited client")
	}
}

func TestBansAreBoundedAndAllRepeated(t *testing.T) {
	pops := newMesh(2)
	for i := range 12_000 {
		passes(pops[0], strict, addr(i), 4, 0)
	}
	deliver(t, pops[0].Standing(start), 0, pops[1])
	if list := pops[1].Limited(start); len(list) != 10_000 || passes(pops[1], strict, addr(0), 1, 10*time.Minute) != 0 {
		t.Errorf("%d bans arrive, want the first 10,000", len(list))
	}
	if pops[1].Sweep(nil, start); pops[1].Standing(start) != nil {
		t.Error("bans outlive their limit")
	}
}

func TestFaultyReportsDoBoundedHarm(t *testing.T) {
	limit, _ := json.Marshal(ratelimit.SiteLimit{App: "web", RateLimit: strict})
	for name, text := range map[string]string{
		"huge count":      fmt.Sprintf(`{"limits":[%s,"admitted":{"%s":2147483647,"":5}}]}`, limit[:len(limit)-1], client),
		"ban from 2262":   fmt.Sprintf(`{"limits":[%s,"bans":{"%s":9223372036854}}]}`, limit[:len(limit)-1], client),
		"lift from 2262":  `{"lifts":{"0.0.0.0/0":9223372036854,"":1}}`,
		"limit of a peer": `{"limits":[{"app":"web","route":"/login","admitted":{"203.0.113.7":1}}]}`,
	} {
		var r ratelimit.Report
		if err := json.Unmarshal([]byte(text), &r); err != nil {
			t.Fatal(name, err)
		}
		table := newMesh(3)[0]
		for range 100 {
			table.Merge(r, known, start)
		}
		if passes(table, strict, client, 4, 5*time.Minute) != 2 || passes(table, strict, client, 1, 15*time.Minute) != 0 || passes(table, strict, client, 1, time.Hour) != 1 {
			t.Errorf("%s: five minutes later the limit does not work as usual", name)
		}
	}
}

func TestFindings(t *testing.T) {
	for name, c := range map[string]struct {
		heavy, light int // clients
		forwarded    bool
		want         string
	}{
		"bots at a busy site":        {60, 20_000, false, ""},
		"one guesser":                {1, 0, false, ""},
		"a guesser forges addresses": {1, 20, true, ""},
		"a CDN":                      {2, 10, true, "hidden"},
		"a limit that is too low":    {40, 2, false, "most"},
	} {
		table := ratelimit.NewTable(start)
		for i := range c.light {
			passes(table, login, addr(1000+i), 1, 0)
		}
		for i := range 100 * c.heavy {
			r := ratelimit.Request{App: "web", Client: addr(i % c.heavy)}
			if c.forwarded {
				r.Visitor = addr(i).String()
			}
			table.Take(r, []httproute.RateLimit{login}, start)
		}
		got := ""
		for _, f := range table.Findings(start) {
			got += map[bool]string{true: "hidden", false: "most"}[f.Hidden]
		}
		if got != c.want || table.Findings(start.Add(time.Minute)) != nil {
			t.Errorf("%s: %q, want %q for a minute", name, got, c.want)
		}
	}
}
