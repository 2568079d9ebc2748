package outcome_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/outcome"
)

// BenchmarkAdd measures what counting adds to a connection, with a new client each time.
func BenchmarkAdd(b *testing.B) {
	var c outcome.Counter
	b.ReportAllocs()
	for client := netip.MustParseAddr("10.0.0.0"); b.Loop(); client = client.Next() {
		c.Add(outcome.Served, client)
	}
}

// BenchmarkAnswer measures what learning and counting add to an HTTP request.
func BenchmarkAnswer(b *testing.B) {
	var c outcome.Counter
	w := outcome.Wait{Client: client, Backend: new(outcome.Streak), Began: time.Now()}
	b.ReportAllocs()
	for b.Loop() {
		w.Kind = outcome.KindOf("GET", "/products/1234/reviews?page=2")
		c.Answered(w)
		c.AddAt(outcome.Served, w.Client, w.Backend)
	}
}

var client = netip.MustParseAddr("192.0.2.1")

func TestKindsIgnoreIDsAndValues(t *testing.T) {
	for pair, same := range map[[2]string]bool{
		{"/item/12/photo", "/item/9f3a/photo"}: true, {"/find?q=a&page=1", "/find?q=/b?&page=x"}: true, {"/a=b", "/a=c"}: true,
		{"/api/items", "/api/poll"}: false, {"/keys", "/keys?wait=5"}: false, {"/item/1/photo", "/item/1/events"}: false, {"/", "/?poll"}: false,
	} {
		if got := outcome.KindOf("GET", pair[0]) == outcome.KindOf("GET", pair[1]); got != same {
			t.Errorf("%q are of one kind: %t", pair, got)
		}
	}
}

func TestWaitsAreComparedWithEarlierOnes(t *testing.T) {
	noon, mine, other := time.Unix(1e9, 0), new(outcome.Streak), new(outcome.Streak)
	wait := func(began, length time.Duration, backend *outcome.Streak) outcome.Wait {
		return outcome.Wait{Kind: outcome.FirstAnswer, Client: client, Backend: backend, Began: noon.Add(began * time.Second), Length: length * time.Second}
	}
	for name, c := range map[string]struct {
		answered []outcome.Wait
		want     outcome.Outcome // of a client that came at noon, and has left after 10 s
	}{
		"never answered":                {nil, outcome.NoData},
		"was quick":                     {[]outcome.Wait{wait(-5, 0, mine)}, outcome.Stuck},
		"had long polls":                {[]outcome.Wait{wait(-50, 25, mine), wait(-5, 0, mine)}, outcome.NoData},
		"its backend answers others":    {[]outcome.Wait{wait(5, 0, mine)}, outcome.NoData},
		"only another backend does":     {[]outcome.Wait{wait(5, 0, other)}, outcome.Slow},
		"a long wait is long forgotten": {slices.Concat([]outcome.Wait{wait(-500, 25, mine)}, slices.Repeat([]outcome.Wait{wait(-6, 0, mine), wait(-5, 0, mine)}, 30)), outcome.Stuck},
	} {
		var counter outcome.Counter
		for _, w := range c.answered {
			counter.Answered(w)
		}
		if got := counter.Left(wait(0, 10, mine)); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
		if counter.Waits(outcome.Wait{Client: client, Backend: mine, Length: time.Hour}) {
			t.Errorf("%s: an idle session counts as a wait", name)
		}
	}
}

func TestStreakCountsAStrangerOnce(t *testing.T) {
	var c outcome.Counter
	var s outcome.Streak
	repeat := func(n int, o outcome.Outcome, addr string, want outcome.Outcome) {
		t.Helper()
		for range n {
			c.AddAt(o, netip.MustParseAddr(addr), &s)
		}
		if got := s.Verdict(); got != want {
			t.Errorf("after %d times %s for %s: %s, want %s", n, o, addr, got, want)
		}
	}
	repeat(3, outcome.Served, "192.0.2.1", outcome.Served)
	repeat(100, outcome.ServerError, "203.0.113.9", outcome.Served)
	repeat(100, outcome.Cut, "192.0.2.1", outcome.Cut)
	repeat(5, outcome.Served, "192.0.2.1", outcome.Served)
}

func TestRedirectLoops(t *testing.T) {
	var c outcome.Counter
	for i, step := range []struct {
		from, to string
		loops    bool
	}{{"a", "a", true}, {"www", "apex", false}, {"www", "apex", false}, {"apex", "www", true}, {"www", "apex", true}, {"www", "apex", false}} {
		if got := c.Loops(step.from, step.to); got != step.loops {
			t.Errorf("redirect %d: %t", i, got)
		}
	}
}

func TestLostNames(t *testing.T) {
	var apps outcome.Apps
	now := time.Now()
	apps.Of("web").Add(outcome.Served, client)
	apps.SetNames(map[string]string{"old.example": "web", "*.shop.example": "web", "kept.example": "web"}, now)
	apps.SetNames(map[string]string{"kept.example": "web"}, now)
	for name, at := range map[string]time.Time{"A.shop.example": now, "kept.example": now, "never.example": now, "old.example": now.Add(2 * time.Hour)} {
		apps.AddUnknownName(name, client, at)
	}
	if lost := apps.LostNames(); len(lost) != 1 || lost[0].Name != "*.shop.example" || lost[0].App != "web" {
		t.Errorf("%+v", lost)
	}
}
