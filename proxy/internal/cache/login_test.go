package cache_test

import (
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/cache"
)

func TestLoginsDoNotWaitForAnswersThatGuestsKeepOut(t *testing.T) {
	s, later := newStore(1<<20), start.Add(time.Hour)
	get(s, request("/", ""), "CC: s-maxage=60")
	r := request("/", "X-Key: a")
	r.Visitor = user{}
	policy, why := cache.Judge(cache.Answer{Status: 200, Header: header("CC: s-maxage=60|Vary: X-Key"), Logins: []string{"X-Key"}})
	fill := s.Lookup(r, later).Fill
	if why != "" || fill.Expect(0) != "" {
		t.Fatal("the answer is refused: ", why)
	}
	fill.Commit(&cache.Entry{Status: 200}, policy, r.Header, later)
	if first, second := s.Lookup(r, later), s.Lookup(r, later); first.Fill == nil || second.Fill == nil {
		t.Error("two requests with logins do not ask the app at the same time")
	}
}

func TestWhichRequestsAreTwoVisitors(t *testing.T) {
	for _, c := range []struct {
		first, second, from string // the first comes from ::1
		areTwo              bool
	}{
		{"Cookie: sid=1; _ga=1", "Cookie: _ga=2;sid=1", "::1", false},
		{"Cookie: sid=1", "Cookie: _ga=2|Cookie: sid=1|X-Trace: 2", "::1", false},
		{"Authorization: a|Cookie: _ga=1", "Authorization: a|Cookie: _ga=2", "::1", false},
		{"X-Key: 1", "X-Key: 1", "::1", false},
		{"X-Key: 1", "X-Key: 2", "::1", true},
		{"Cookie: sid=1;", "Cookie: sid=2;", "::1", true},
		{"Cookie: a=1", "Cookie: b=1", "::1", true},
		{"Cookie: sid=1; lang=en", "Cookie: sid=2; lang=en", "::2", true},
	} {
		s := newStore(1 << 20)
		sight := func(lines, addr string) bool {
			r := request("/", lines)
			fill := s.Lookup(r, start).Fill
			defer fill.End()
			fetch, _ := fill.Sight(cache.Sighting{Request: r.Header, Client: netip.MustParseAddr(addr), Logins: slices.Sorted(maps.Keys(r.Header))}, start)
			return fetch
		}
		if sight(c.first, "::1") || sight(c.second, c.from) != c.areTwo {
			t.Errorf("wrong for %+v", c)
		}
	}
}
