package cache_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/cache"
)

func TestLoginsDoNotWaitForAnswersThatGuestsKeepOut(t *testing.T) {
	s, later := newStore(1<<20), start.Add(time.Hour)
	get(s, request("/", ""), "CC: s-maxage=60")
	r := request("/", "Cookie: a")
	r.Visitor = user{}
	policy, why := cache.Judge(cache.Answer{Status: 200, Header: header("CC: s-maxage=60|Vary: Cookie"), Logins: []string{"Cookie"}})
	fill := s.Lookup(r, later).Fill
	if why != "" || fill.Expect(0) != "" {
		t.Fatal("the answer is refused: ", why)
	}
	fill.Commit(&cache.Entry{Status: 200}, policy, r.Header, later)
	if first, second := s.Lookup(r, later), s.Lookup(r, later); first.Fill == nil || second.Fill == nil {
		t.Error("two requests with logins do not ask the app at the same time")
	}
}
