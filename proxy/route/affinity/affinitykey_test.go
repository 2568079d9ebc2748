package affinity_test

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
	"pgregory.net/rapid"
)

const ttl = 10 * time.Minute

var t0 = time.Unix(1e9, 0)

// ttls gives each service but "cache" the same TTL.
type ttls struct{}

func (ttls) TTLOf(service string) time.Duration {
	if service == "cache" {
		return 0
	}
	return ttl
}

func newTable(limit int) *affinity.Table { return affinity.NewTable(limit, ttls{}) }

func key(service string, n int) affinity.Key {
	return affinity.Key{Service: service, Hash: mesh.Hash(fmt.Sprint(n))}
}

// exchange passes the news of each table to the others until there are none, and returns their number.
func exchange(t interface{ Fatal(...any) }, now time.Time, tables ...*affinity.Table) (sent int) {
	for before := -1; before != sent; {
		before = sent
		for _, from := range tables {
			news := from.TakeNews()
			sent += len(news)
			for _, to := range tables {
				if to == from {
					continue
				}
				if err := affinity.Decode(affinity.Encode(news, now), now, func(e affinity.Entry) { to.Merge(e, now) }); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	return sent
}

func TestParseSource(t *testing.T) {
	for text, want := range map[string]string{
		"": "", "none": "", "address": "address", " Address ": "address", "header:X-Session-ID": "header:X-Session-ID", "Header: X-Id": "header:X-Id",
		"query:doc[id]": "query:doc[id]", "cookie:__Host-sid": "cookie:__Host-sid", "cookie:connect.sid": "cookie:connect.sid", "path:02": "path:2",
	} {
		if got, err := mesh.ParseKeySource(text); err != nil || got.String() != want {
			t.Errorf("%q means %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{"room", "header", "header:", "header:a b", "address:x", "cookie:a=b", "query:a&b", "path:0", "path:33", "path:x", "none:x", "header:" + strings.Repeat("a", 129)} {
		if got, err := mesh.ParseKeySource(text); err == nil {
			t.Errorf("%q is accepted as %q", text, got)
		}
	}
}

// POPs of different versions must agree.
func TestHashAndScoreNeverChange(t *testing.T) {
	hash := mesh.Hash("abc")
	if score := mesh.Score(hash, "web-1", 1); hash != 0xba7816bf8f01cfea || math.Abs(score-0.42626629813777295) > 1e-9 {
		t.Errorf("got the hash %x and the score %v", hash, score)
	}
}

func TestScoresSpreadKeysByWeight(t *testing.T) {
	const keys = 20_000
	weights, got := map[string]float64{"web-1": 1, "web-2": 1, "web-3": 1, "web-4": 2}, map[string]float64{}
	for n := range keys {
		best, highest := "", 0.0
		for backend, weight := range weights {
			if score := mesh.Score(key("", n).Hash, backend, weight); score > highest {
				best, highest = backend, score
			}
		}
		got[best]++
	}
	for backend, weight := range weights {
		if want := keys * weight / 5; math.Abs(got[backend]-want) > want/20 {
			t.Errorf("%s gets %v keys, want about %v", backend, got[backend], want)
		}
	}
}

func TestLawsOfMerge(t *testing.T) {
	bindings := rapid.Custom(func(t *rapid.T) affinity.Binding {
		return affinity.Binding{Backend: rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "backend"), Rank: rapid.Int64Range(-2, 2).Draw(t, "rank"),
			LastUse: rapid.Int64Range(0, 3).Draw(t, "use"), IsAssigned: rapid.Bool().Draw(t, "assigned"), IsDelayed: rapid.Bool().Draw(t, "delayed")}
	})
	rapid.Check(t, func(t *rapid.T) {
		a, b, c, merge := bindings.Draw(t, "a"), bindings.Draw(t, "b"), bindings.Draw(t, "c"), affinity.Merge
		if merge(a, b) != merge(b, a) || merge(merge(a, b), c) != merge(a, merge(b, c)) || merge(a, a) != a {
			t.Fatal("Merge is not commutative, associative and idempotent")
		}
	})
}

// Messages get lost, and clocks differ. One more use after a tenth of the TTL mends that.
func TestTablesAgreeAfterAnyHistory(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		tables, k := []*affinity.Table{newTable(100), newTable(100), newTable(100)}, key("web", 1)
		for range rapid.IntRange(1, 12).Draw(t, "steps") {
			table, now := rapid.SampledFrom(tables).Draw(t, "POP"), t0.Add(time.Duration(rapid.IntRange(0, 50).Draw(t, "clock"))*time.Millisecond)
			backend := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "backend")
			switch rapid.IntRange(0, 3).Draw(t, "step") {
			case 0:
				table.Bind(k, table.Get(k, now), backend, now)
			case 1:
				table.Assign(k, "", backend, now)
			case 2:
				table.TakeNews()
			default:
				exchange(t, now, tables...)
			}
		}
		later := t0.Add(ttl / 5)
		if user := tables[0]; user.Use(k, later).Backend == "" {
			user.Bind(k, "", "a", later)
		}
		exchange(t, later, tables...)
		if a, b, c := tables[0].Get(k, later), tables[1].Get(k, later), tables[2].Get(k, later); a != b || b != c {
			t.Fatalf("the POPs have %q, %q and %q", a, b, c)
		}
	})
}

func TestWhichBindingWins(t *testing.T) {
	k, soon := key("web", 1), t0.Add(time.Second)
	for name, c := range map[string]struct {
		second func(*affinity.Table)
		want   string
	}{
		"the earlier first binding": {func(b *affinity.Table) { b.Bind(k, "", "b", soon) }, "a"},
		"an assigned key":           {func(b *affinity.Table) { b.Assign(k, "", "b", soon) }, "b"},
		"a move by a slow clock": {func(b *affinity.Table) {
			b.Bind(k, b.Bind(k, "", "c", t0.Add(-time.Minute)), "b", t0.Add(-time.Minute))
		}, "b"},
		"no move from another one": {func(b *affinity.Table) { b.Bind(k, "", "a", soon); b.Bind(k, "c", "b", soon) }, "a"},
	} {
		a, b := newTable(100), newTable(100)
		a.Bind(k, "", "a", t0)
		c.second(b)
		if exchange(t, soon, a, b); a.Get(k, soon) != c.want || b.Get(k, soon) != c.want {
			t.Errorf("%s: the POPs have %q and %q, want %q", name, a.Get(k, soon), b.Get(k, soon), c.want)
		}
	}
}

func TestKeyInUseIsSentTenTimesInATTLAndEndsEverywhereTogether(t *testing.T) {
	a, b, k, sent := newTable(100), newTable(100), key("web", 1), 0
	a.Bind(k, "", "web-1", t0)
	now := t0
	for ; now.Before(t0.Add(2 * ttl)); now = now.Add(time.Second) {
		a.Use(k, now)
		sent += exchange(t, now, a, b)
	}
	if sent < 19 || sent > 21 {
		t.Errorf("it was sent %d times in two TTLs", sent)
	}
	for idle := time.Duration(0); idle < 2*ttl; idle += time.Second {
		here, there := a.Get(k, now.Add(idle)), b.Get(k, now.Add(idle))
		if here != there || idle < ttl-time.Second && here == "" || idle > ttl+ttl/10 && here != "" {
			t.Fatalf("after %v without use, the POPs have %q and %q", idle, here, there)
		}
	}
	if a.Sweep(now.Add(2 * ttl)); a.Len() != 0 {
		t.Error("Sweep leaves it")
	}
}

func TestServiceWithoutTTLKeepsNothing(t *testing.T) {
	table, k := newTable(100), key("cache", 1)
	if table.Bind(k, "", "a", t0) != "a" || table.Use(k, t0).Backend != "" || table.Len() != 0 || table.TakeNews() != nil {
		t.Error("the key was kept or sent")
	}
}

func TestFloodSparesOtherServicesAndSessionsInUse(t *testing.T) {
	const limit = 16_384
	table := newTable(limit)
	for n := range 300 {
		table.Bind(key("shop", n), "", "shop-1", t0)
		table.Bind(key("web", n), "", "web-1", t0)
		table.Use(key("web", n), t0)
		table.Assign(key("web", -n-1), "", "web-1", t0)
	}
	for table.TakeNews() != nil {
	}
	now := t0.Add(time.Second)
	for n := range 10 * limit {
		table.Bind(key("web", 1000+n), "", "web-2", now)
	}
	for n := range 300 {
		if slices.Contains([]string{table.Get(key("shop", n), now), table.Get(key("web", n), now), table.Get(key("web", -n-1), now)}, "") {
			t.Fatalf("session %d is lost", n)
		}
	}
	table.Bind(key("shop", 300), "", "shop-1", now)
	news := table.TakeNews()
	if len(news) > affinity.NewsPerCall+1 || !slices.ContainsFunc(news, func(e affinity.Entry) bool { return e.Service == "shop" }) {
		t.Errorf("the next %d news lack the other service, or are too many", len(news))
	}
	if keys, counts := table.Stats(); table.Len() > limit || keys["shop"] != 301 || counts.Evictions == 0 || counts.Unsent == 0 {
		t.Errorf("the table has %v, and counts %+v", keys, counts)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(affinity.Encode([]affinity.Entry{{Key: key("web", 1), Backend: "web-1", Rank: -5, LastUse: t0.UnixNano(), IsAssigned: true, IsDelayed: true}}, t0))
	f.Add([]byte("\x03web\x05web-1\x01"))
	f.Fuzz(func(t *testing.T, body []byte) {
		var first, second []affinity.Entry
		_ = affinity.Decode(body, t0, func(e affinity.Entry) { first = append(first, e) })
		err := affinity.Decode(affinity.Encode(first, t0), t0, func(e affinity.Entry) { second = append(second, e) })
		if err != nil || !slices.Equal(first, second) {
			t.Errorf("%+v becomes %+v, %v", first, second, err)
		}
	})
}
