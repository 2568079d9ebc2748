package ratelimit

import (
	"net/netip"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/httproute"
)

func TestOnlyNewAndValidEntriesAreRelayed(t *testing.T) {
	now, client := time.Unix(1e9, 0), netip.MustParseAddr("192.0.2.1")
	limit := SiteLimit{App: "web", Route: "/", Requests: 1, Period: time.Hour, Ban: time.Hour}
	at := func(d time.Duration) meshMillis { return meshMillis(now.Add(d).UnixMilli()) }
	ban := func(l SiteLimit, d time.Duration) Report {
		return Report{Limits: []LimitReport{{SiteLimit: l, Bans: map[netip.Addr]meshMillis{client: at(d)}}}}
	}
	announced := func(d time.Duration) Report {
		return Report{Limits: []LimitReport{{SiteLimit: limit, FullAt: map[netip.Addr]meshMillis{client: at(d)}}}}
	}
	lifts := func(first, count int, d time.Duration) Report {
		r := Report{Lifts: map[netip.Prefix]meshMillis{}}
		for i := first; i < first+count; i++ {
			r.Lifts[netip.PrefixFrom(netip.AddrFrom4([4]byte{192, 0, byte(i >> 8), byte(i)}), 32)] = at(d)
		}
		return r
	}
	lift := lifts(2<<8+1, 1, 0) // of the client
	for name, c := range map[string]struct {
		before    []Report
		last      Report
		isRelayed bool
	}{
		"new ban":                   {nil, ban(limit, 0), true},
		"later ban":                 {[]Report{ban(limit, -time.Minute)}, ban(limit, 0), true},
		"new lift":                  {nil, lift, true},
		"emptier bucket":            {[]Report{announced(time.Minute)}, announced(time.Hour), true},
		"known bucket":              {[]Report{announced(time.Hour)}, announced(time.Hour), false},
		"bucket that is full again": {nil, announced(-time.Second), false},
		"bucket far in the future":  {nil, announced(1000 * time.Hour), false},
		"known ban":                 {[]Report{ban(limit, 0)}, ban(limit, 0), false},
		"known lift":                {[]Report{lift}, lift, false},
		"lifted ban":                {[]Report{lift}, ban(limit, -time.Second), false},
		"ended ban":                 {nil, ban(limit, -time.Hour), false},
		"ban in the future":         {nil, ban(limit, time.Hour), false},
		"lift in the future":        {nil, lifts(0, 1, time.Hour), false},
		"ban of an unknown limit":   {nil, ban(SiteLimit{App: "other", RateLimit: limit.RateLimit}, 0), false},
		"lift that was evicted":     {[]Report{lifts(0, 600, 0), lifts(600, 600, 0)}, lifts(0, 600, 0), false},
		"counts":                    {nil, Report{Limits: []LimitReport{{SiteLimit: limit, Admitted: map[netip.Addr]int32{client: 1}}}}, false},
	} {
		table, known := NewTable(now), map[SiteLimit]bool{limit: true}
		for _, r := range c.before {
			table.Merge(r, known, now)
		}
		table.TakeRelayed(now)
		table.Merge(c.last, known, now)
		if got := table.TakeRelayed(now); (len(got) > 0) != c.isRelayed {
			t.Errorf("%s: %d reports are relayed", name, len(got))
		}
	}
}

func TestCounterAnnouncesOnlyHalfEmptyBuckets(t *testing.T) {
	now := time.Unix(1e9, 0)
	limit := SiteLimit{App: "web", Route: "/", Requests: 16, Period: time.Hour}
	known, request := map[SiteLimit]bool{limit: true}, Request{App: "web", Client: netip.MustParseAddr("192.0.2.1")}
	tables := map[string]*Table{}
	for _, name := range []string{"counter", "a", "b"} {
		tables[name] = NewTable(now)
		tables[name].SetMesh(100, 0)
		tables[name].SetCounters(name, []string{"counter"})
	}
	for i := 1; i <= limit.Requests; i++ {
		at := tables[[]string{"counter", "a"}[i%2]]
		if at.Take(request, []httproute.RateLimit{limit.RateLimit}, now) != 0 {
			t.Fatalf("request %d is refused", i)
		}
		for _, r := range at.News(now) {
			tables[r.Counter].Merge(r, known, now)
		}
		floods := tables["counter"].TakeRelayed(now)
		if (len(floods) > 0) != (i >= limit.Requests/2) {
			t.Errorf("request %d causes %d floods", i, len(floods))
		}
		for _, r := range floods {
			tables["b"].Merge(r, known, now)
		}
	}
	if tables["b"].Take(request, []httproute.RateLimit{limit.RateLimit}, now) == 0 {
		t.Error("a third POP admits a further request")
	}
}
