package outcome_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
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
		c.AddAt(outcome.Served, w)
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
		"never answered":                 {nil, outcome.NoData},
		"was quick":                      {[]outcome.Wait{wait(-5, 0, mine)}, outcome.Stuck},
		"had long polls":                 {[]outcome.Wait{wait(-50, 25, mine), wait(-5, 0, mine)}, outcome.NoData},
		"its backend answers others":     {[]outcome.Wait{wait(5, 0, mine)}, outcome.NoData},
		"only another backend does":      {[]outcome.Wait{wait(5, 0, other)}, outcome.Slow},
		"had a long poll before a burst": {slices.Concat([]outcome.Wait{wait(-1500, 25, mine)}, slices.Repeat([]outcome.Wait{wait(-6, 0, mine), wait(-5, 0, mine)}, 30)), outcome.NoData},
		"a long wait is long forgotten":  {[]outcome.Wait{wait(-4000, 25, mine), wait(-2000, 0, mine), wait(-5, 0, mine)}, outcome.Stuck},
		"was last answered days ago":     {[]outcome.Wait{wait(-200_000, 0, mine)}, outcome.NoData},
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

func TestBriefWaitsFailOnlyIfTheyAreOfSeveralKinds(t *testing.T) {
	cart, jobs := outcome.KindOf("GET", "/cart"), outcome.KindOf("GET", "/jobs")
	for name, c := range map[string]struct {
		kinds    []outcome.Kind
		gap      time.Duration
		failures int // of 10
	}{
		"two kinds":              {[]outcome.Kind{cart, jobs}, time.Second, 5},
		"a poll":                 {[]outcome.Kind{jobs}, time.Second, 0},
		"a burst":                {[]outcome.Kind{cart, jobs}, 100 * time.Millisecond, 0},
		"a kind that is unknown": {[]outcome.Kind{cart, outcome.KindOf("GET", "/poll")}, time.Second, 0},
	} {
		var counter outcome.Counter
		w := outcome.Wait{Client: client, Backend: new(outcome.Streak), Began: time.Unix(1e9, 0)}
		for _, w.Kind = range []outcome.Kind{cart, jobs} {
			counter.Answered(w)
		}
		failures := 0
		for i := range 10 {
			w.Kind, w.Began, w.Length = c.kinds[i%len(c.kinds)], w.Began.Add(c.gap), 300*time.Millisecond
			if counter.LeftWithoutResponse(w) != outcome.NoData {
				failures++
			}
		}
		if failures != c.failures {
			t.Errorf("%s: %d failures, want %d", name, failures, c.failures)
		}
	}
}

func TestStreakCountsAStrangerOnce(t *testing.T) {
	var c outcome.Counter
	var s outcome.Streak
	repeat := func(n int, o outcome.Outcome, addr string, want outcome.Outcome) {
		t.Helper()
		for range n {
			c.AddAt(o, outcome.Wait{Client: netip.MustParseAddr(addr), Backend: &s})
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

func TestOverdueWaitIsNotUsual(t *testing.T) {
	poll := outcome.KindOf("GET", "/poll")
	for name, c := range map[string]struct {
		kind  outcome.Kind
		next  time.Duration // a wait after one of 2 minutes
		fails bool
	}{
		"the home page hangs again": {outcome.HomePage, 6 * time.Second, true},
		"a database hangs again":    {outcome.AfterGreeting, 6 * time.Second, true},
		"a path hangs for longer":   {poll, 4 * time.Minute, true},
		"a second long poll":        {poll, 2 * time.Minute, false},
	} {
		var counter outcome.Counter
		w := outcome.Wait{Kind: c.kind, Client: client, Began: time.Now()}
		counter.Answered(w)
		w.Length = 2 * time.Minute
		w.Overdue = counter.Waits(w)
		counter.Answered(w)
		if w.Length = c.next; counter.Waits(w) != c.fails {
			t.Errorf("%s: want a failure: %t", name, c.fails)
		}
	}
}

func TestRefusalIsNotTakenForAGreeting(t *testing.T) {
	var c outcome.Counter
	now := time.Now()
	for i, kind := range []outcome.Kind{outcome.Greeting, outcome.FirstAnswer, outcome.Greeting} {
		c.Answered(outcome.Wait{Kind: kind, Began: now.Add(time.Duration(i) * time.Second)})
		silent := outcome.Wait{Kind: outcome.Greeting, Client: client, Began: now.Add(time.Minute), Length: time.Minute}
		if got := c.Waits(silent); got != (kind == outcome.Greeting) {
			t.Errorf("after answer %d a silent client fails: %t", i, got)
		}
	}
}

func TestOneAddressIsAWitnessOnlyForPagesThatExist(t *testing.T) {
	for _, pages := range []int{0, 3} { // that it has fetched before
		for path, want := range map[string]uint64{"/.env": 0, "/": 9, "/cart": 9} {
			var apps outcome.Apps
			c := apps.Of("web")
			c.Answered(outcome.Wait{Kind: outcome.KindOf("GET", "/cart")})
			for range pages {
				c.Add(outcome.Served, client)
			}
			w := outcome.Wait{Kind: outcome.KindOf("GET", path), Client: client, Backend: new(outcome.Streak)}
			for range 9 {
				c.AddAt(outcome.ServerError, w)
			}
			if _, failed, _ := apps.Take()["web"].Judge(); failed != want || want == 0 && w.Backend.Verdict() != outcome.Served {
				t.Errorf("%s after %d pages: %d failed, the backend has %s", path, pages, failed, w.Backend.Verdict())
			}
		}
	}
}

func TestAnyAnswerEndsTheBreaks(t *testing.T) {
	var c outcome.Counter
	for range 3 {
		c.Add(outcome.Served, client)
	}
	for status, answer := range map[int]func(outcome.Wait){404: c.AddRefusal, 500: func(w outcome.Wait) { c.AddAt(outcome.ServerError, w) }} {
		w := outcome.Wait{Client: client, Backend: new(outcome.Streak)}
		for range 5 {
			c.AddBreak(w)
		}
		before := w.Backend.Verdict()
		if answer(w); before != outcome.Closed || w.Backend.Verdict() != outcome.Served {
			t.Errorf("status %d turns %s into %s", status, before, w.Backend.Verdict())
		}
	}
}
