package retry_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/retry"
)

const (
	ms, second = time.Millisecond, time.Second

	cart, news, order = "GET /cart", "GET /news", "POST /order"
)

// site is a ledger with a virtual clock.
type site struct {
	*retry.Ledger
	all retry.Ledgers
	now time.Time
}

func newSite() *site {
	s := &site{now: time.Unix(1e9, 0)}
	s.Ledger = s.all.Of("web")
	return s
}

func (s *site) wait(d time.Duration) { s.now = s.now.Add(d) }

// at returns the attempt of a request that begins now.
func (s *site) at(backend, request string) retry.Attempt {
	method, uri, _ := strings.Cut(request, " ")
	path, _, hasQuery := strings.Cut(uri, "?")
	return retry.Attempt{Request: s.now.String(), Backend: backend, Began: s.now, Kind: outcome.KindOf(method, uri),
		Method: method, Path: path, HasQuery: hasQuery, IsRead: method == "GET"}
}

func (s *site) respond(backend, request string, status int, took time.Duration) {
	a := s.at(backend, request)
	s.wait(took)
	s.Served(a, status, s.now)
}

func (s *site) serve(backend string, requests ...string) {
	for _, r := range requests {
		s.respond(backend, r, 200, 0)
	}
}

// rescue records a rescue from the backend a now, and one after each pause.
func (s *site) rescue(request string, pauses ...time.Duration) {
	for _, pause := range append([]time.Duration{0}, pauses...) {
		s.wait(pause)
		s.Rescued(s.at("a", request), 200, s.now)
	}
}

// failTwice records two failures with a second between them.
func (s *site) failTwice(backend, request string) {
	s.Failed(s.at(backend, request), s.now)
	s.wait(second)
	s.Failed(s.at(backend, request), s.now)
}

func (s *site) avoids(request string) bool {
	_, avoids := s.Assess(s.at("a", request), s.now)
	return avoids && s.HasTroubles()
}

// pages returns requests for different pages of a folder.
func pages(folder string, n int) (all []string) {
	for i := range n {
		all = append(all, fmt.Sprintf("GET %s%c%c/", folder, 'a'+i%26, 'a'+i/26))
	}
	return all
}

func TestWhenAReadIsLate(t *testing.T) {
	const never = time.Minute
	largeFolder := func(s *site) { s.serve("a", pages("/blog/", 8)...) }
	failingAfter := func(request string, status int) func(*site) {
		return func(s *site) { s.respond("b", request, status, 0); s.rescue(news, second, second) }
	}
	for name, c := range map[string]struct {
		before  func(*site)
		request string
		want    time.Duration
	}{
		"a quick kind":                 {func(s *site) { s.serve("b", cart) }, cart, second},
		"a slow kind":                  {func(s *site) { s.respond("b", cart, 304, 2*second) }, cart, 6 * second},
		"a kind that was slow once":    {func(s *site) { s.respond("b", cart, 200, 2*second); s.serve("b", slices.Repeat([]string{cart}, 40)...) }, cart, second},
		"a new kind":                   {func(s *site) { s.serve("a", news) }, cart, never},
		"after a long upload":          {func(s *site) { s.serve("a", cart); s.respond("a", order, 200, time.Hour) }, cart, 5 * second},
		"only redirects":               {func(s *site) { s.respond("a", cart, 302, 0) }, cart, never},
		"a new kind, a burst":          {func(s *site) { s.rescue(news, ms, ms, ms) }, cart, never},
		"a new kind, a failing one":    {func(s *site) { s.rescue(news, second, second) }, cart, second},
		"a callback at a failing one":  {failingAfter("GET /back?code=a", 302), "GET /back?code=b", never},
		"the first callback there":     {failingAfter("GET /back", 302), "GET /back?code=b", never},
		"a link of a mail there":       {failingAfter("GET /confirm/a1", 302), "GET /confirm/b2", never},
		"a plain redirect there":       {failingAfter("GET /docs", 301), "GET /docs", second},
		"a page's first query there":   {failingAfter(cart, 200), cart + "?utm_source=mail", second},
		"another query there":          {failingAfter("GET /find?q=a", 200), "GET /find?q=a&page=2", second},
		"a new page of a small folder": {func(s *site) { s.serve("a", pages("/blog/", 7)...) }, "GET /blog/new", never},
		"a new page of a large folder": {largeFolder, "GET /blog/new", second},
		"the same with a query":        {largeFolder, "GET /blog/export?all", never},
		"beside a large folder":        {largeFolder, "GET /export", never},
		"a slow page there":            {func(s *site) { s.respond("b", "GET /blog/all", 200, 7*second); largeFolder(s) }, "GET /blog/all", 21 * second},
	} {
		s := newSite()
		c.before(s)
		a := s.at("a", c.request)
		for !s.IsLate(a, s.now) && s.now.Sub(a.Began) < never {
			s.wait(100 * ms)
		}
		if got := s.now.Sub(a.Began); got != c.want {
			t.Errorf("%s: late after %v, want %v", name, got, c.want)
		}
	}
}

func TestWhenAReadOfAHeavyKindIsLate(t *testing.T) {
	for name, c := range map[string]struct {
		markAge time.Duration
		serving string // the backend that serves a younger read
		want    time.Duration
	}{
		"its backend serves":  {0, "a", 12 * second},
		"only another serves": {0, "b", second},
		"the mark is old":     {10 * time.Minute, "a", second},
	} {
		s := newSite()
		s.serve("a", cart)
		heavy := s.at("a", cart)
		s.wait(6 * second)
		s.WasHeavy(heavy, s.now)
		s.wait(c.markAge)
		a := s.at("a", cart)
		s.wait(100 * ms)
		s.serve(c.serving, cart)
		for !s.IsLate(a, s.now) {
			s.wait(100 * ms)
		}
		if got := s.now.Sub(a.Began); got != c.want {
			t.Errorf("%s: late after %v, want %v", name, got, c.want)
		}
	}
}

func TestLateRepeatsOfAKindTakeTurnsUntilARescue(t *testing.T) {
	s := newSite()
	begins := func(request string) bool { return s.BeginLate(s.at("a", request), s.now) }
	if !begins(cart) || begins(cart) || !begins(news) {
		t.Error("want one late repeat of each kind")
	}
	if s.EndLate(s.at("a", cart).Kind, s.now); !begins(cart) {
		t.Error("a repeat that has ended keeps the turn")
	}
	if s.rescue(news); !begins(cart) {
		t.Error("repeats take turns after a rescue")
	}
}

func TestASecondNewKindThatWaitsIsLate(t *testing.T) {
	s := newSite()
	s.respond("a", "GET /callback", 302, 0)
	first, same, elsewhere, callback, other := s.at("a", cart), s.at("a", cart), s.at("b", news), s.at("a", "GET /callback"), s.at("a", news)
	withQuery := s.at("a", "GET /login?code=x")
	s.wait(second)
	for _, a := range []retry.Attempt{first, same, elsewhere, callback, withQuery, other} {
		if got := s.IsLate(a, s.now); got != (a == other) {
			t.Errorf("%s at %s is late: %t", a.Path, a.Backend, got)
		}
	}
	if s.wait(5 * second); s.IsLate(other, s.now) {
		t.Error("a wait that has long ended makes it late")
	}
}

func TestAQueueThatMovesMakesNoReadLate(t *testing.T) {
	s := newSite()
	s.serve("a", cart)
	older := s.at("a", news)
	s.wait(ms)
	waiting, elsewhere := s.at("a", cart), s.at("b", cart)
	s.wait(3 * second)
	s.Served(older, 200, s.now)
	if s.IsLate(waiting, s.now) || !s.IsLate(elsewhere, s.now) {
		t.Error("the queue must excuse its own backend, and only that")
	}
	if s.wait(2 * second); !s.IsLate(waiting, s.now) {
		t.Error("a queue that has stopped is still an excuse")
	}
}

func TestWhichRequestsAvoidABackend(t *testing.T) {
	abandon := func(request string, after time.Duration) func(*site) {
		return func(s *site) {
			s.serve("a", cart, order)
			for range 2 {
				a := s.at("a", request)
				s.wait(after)
				s.Abandoned(a, s.now)
			}
		}
	}
	for name, c := range map[string]struct {
		before func(*site)
		want   []string
	}{
		"one rescue":                  {func(s *site) { s.rescue(cart) }, []string{order}},
		"a repeat without content":    {func(s *site) { s.Rescued(s.at("a", cart), 302, s.now) }, nil},
		"rescues for a second":        {func(s *site) { s.rescue(cart, second); s.wait(3999 * ms) }, []string{cart, order}},
		"four times as long after":    {func(s *site) { s.rescue(cart, second); s.wait(4 * second) }, []string{order}},
		"30 s after many":             {func(s *site) { s.rescue(cart, 50*second); s.wait(30 * second) }, []string{order}},
		"a minute after":              {func(s *site) { s.rescue(cart, second); s.wait(time.Minute) }, nil},
		"it serves the kind":          {func(s *site) { s.rescue(cart, second); s.serve("a", cart) }, nil},
		"another one serves the kind": {func(s *site) { s.rescue(cart, second); s.serve("b", cart) }, []string{cart, order}},
		"it serves 99 others":         {func(s *site) { s.rescue(cart, second); s.serve("a", pages("/x/", 99)...) }, []string{cart, order}},
		"it serves 100 others":        {func(s *site) { s.rescue(cart, second); s.serve("a", pages("/x/", 100)...) }, []string{cart}},
		"one write fails":             {func(s *site) { s.Failed(s.at("a", order), s.now) }, nil},
		"writes keep failing":         {func(s *site) { s.failTwice("a", order) }, []string{order}},
		"other writes keep failing":   {func(s *site) { s.failTwice("a", "POST /upload") }, nil},
		"clients leave soon":          {abandon(cart, 4*second), nil},
		"clients leave late":          {abandon(cart, 5*second), []string{cart}},
		"clients leave a new kind":    {abandon(news, second), []string{news}},
		"clients leave a write":       {abandon(order, 500*ms), []string{order}},
		"they leave it at once":       {abandon(order, 499*ms), nil},
		"two pages of a large folder": {func(s *site) {
			s.serve("a", pages("/", 8)...)
			s.rescue("GET /one")
			s.wait(second)
			s.rescue("GET /two")
		}, []string{cart, news, order}},
	} {
		s := newSite()
		c.before(s)
		got := slices.DeleteFunc([]string{"GET /", cart, news, order}, func(r string) bool { return !s.avoids(r) })
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %q avoid it, want %q", name, got, c.want)
		}
	}
}

func TestOneRequestAtATimeTestsABackend(t *testing.T) {
	s := newSite()
	s.failTwice("a", order)
	for _, pause := range []time.Duration{4 * second, 2 * second} {
		s.wait(pause)
		if first, next := s.avoids(order), s.avoids(order); first || !next {
			t.Errorf("after %v the first avoids it: %t, and the next: %t", pause, first, next)
		}
	}
}

func TestWeakEvidenceUsesOnlySpareSlots(t *testing.T) {
	s := newSite()
	for _, isFailing := range []bool{false, true} {
		s.rescue(cart, second)
		write, _ := s.Assess(s.at("a", order), s.now)
		late, failed := s.PlanRepeat(s.at("a", news), false, s.now), s.PlanRepeat(s.at("a", news), true, s.now)
		if write.MayQueue != isFailing || late.MayQueue != isFailing || late.LeavesSlot == isFailing || !failed.MayQueue || failed.LeavesSlot {
			t.Errorf("failing %t: a write %+v, a late read %+v, an error %+v", isFailing, write, late, failed)
		}
		for status, want := range map[int]bool{200: true, 304: true, 302: isFailing, 404: isFailing, 429: false, 503: false} {
			if s.Accepts(s.at("a", news), status, s.now) != want {
				t.Errorf("failing %t: a repeat's %d must be accepted: %t", isFailing, status, want)
			}
		}
	}
}

func TestNoRequestMovesToAnEqualRisk(t *testing.T) {
	s := newSite()
	s.failTwice("a", order)
	s.failTwice("b", order)
	if m, _ := s.Assess(s.at("a", order), s.now); len(m.Avoided) != 2 {
		t.Errorf("it avoids %q, want both", m.Avoided)
	}
	s.rescue(cart)
	if m, _ := s.Assess(s.at("a", order), s.now); !slices.Equal(m.Avoided, []string{"a"}) {
		t.Errorf("after a rescue it avoids %q, want a", m.Avoided)
	}
}

func TestBudget(t *testing.T) {
	s, visitor, crawler := newSite(), netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	expect := func(when string, client netip.Addr, inVain bool, want int) {
		t.Helper()
		got := 0
		for got < 100 && s.BeginRepeat(client, s.now) {
			if got++; inVain {
				s.EndRepeat(client, true, s.now)
			}
		}
		for i := 0; i < got && !inVain; i++ {
			s.EndRepeat(client, false, s.now)
		}
		if got != want {
			t.Errorf("%s: %d repeats, want %d", when, got, want)
		}
	}
	expect("at first", visitor, false, 6)
	expect("after rescues", visitor, false, 6)
	for range 140 {
		s.CountRead()
	}
	expect("with more reads", visitor, false, 20)
	expect("in vain", crawler, true, 10)
	expect("beside the crawler", visitor, false, 10)
	s.wait(time.Minute)
	expect("a minute later", crawler, false, 6)
}

func TestFindings(t *testing.T) {
	failEvery := func(n int) func(*site) {
		return func(s *site) {
			for range 10 {
				s.rescue(cart)
				s.wait(second)
				s.serve("a", slices.Repeat([]string{cart}, n-1)...)
			}
		}
	}
	for name, c := range map[string]struct {
		before func(*site)
		want   string
	}{
		"one rescue":        {func(s *site) { s.rescue(cart + "?token=x") }, "a [GET /cart] writes:true lasting:false"},
		"two kinds":         {func(s *site) { s.rescue(news, second); s.rescue(cart, second) }, "a [GET /cart GET /news] writes:true lasting:true"},
		"repaired":          {func(s *site) { s.rescue(cart, second); s.serve("a", cart) }, ""},
		"forgotten":         {func(s *site) { s.rescue(cart, second); s.wait(time.Minute) }, ""},
		"removed":           {func(s *site) { s.rescue(cart, second); s.all.Keep(nil) }, ""},
		"a third fails":     {failEvery(3), "a [GET /cart] writes:false lasting:true"},
		"a hundredth fails": {failEvery(100), ""},
		"writes fail":       {func(s *site) { s.failTwice("a", order); s.serve("b", order) }, "a [POST /order] writes:false lasting:true"},
		"one slow write": {func(s *site) {
			a := s.at("a", order)
			for range 3 {
				s.wait(second)
				s.Failed(a, s.now)
			}
			s.serve("b", order)
		}, ""},
		"writes fail everywhere": {func(s *site) { s.serve("b", order); s.failTwice("a", order); s.failTwice("b", order) }, ""},
	} {
		s, got := newSite(), ""
		c.before(s)
		for _, f := range s.all.Findings(s.now) {
			got += fmt.Sprintf("%s %v writes:%t lasting:%t", f.Backend, f.Kinds, f.SparesWrites, f.IsLasting)
			if text := f.WithoutPaths().String(); strings.Contains(text, "/") {
				t.Errorf("%s: an alert would have a path: %s", name, text)
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
