package linkslots_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/linkslots"
)

func TestLinksAndPicksNeverShareASlot(t *testing.T) {
	const limit = 3
	var count linkslots.Count
	var own, admitted atomic.Int64
	use := func() {
		if n := admitted.Add(1); n > limit {
			t.Errorf("%d clients at once, the limit is %d", n, limit)
		}
		admitted.Add(-1)
	}
	link := func() {
		if count.Admit(limit, own.Load) {
			use()
			count.Release()
		}
	}
	pick := func() {
		if n := own.Add(1); n <= limit && !count.Exceeds(limit, own.Load()) {
			use()
		}
		own.Add(-1)
	}
	admitted.Add(limit - 1) // so that any two clients at once are too many
	count.Inherit(limit - 1)
	var clients sync.WaitGroup
	for _, client := range []func(){link, link, pick, pick} {
		clients.Go(func() {
			for range 50_000 {
				client()
			}
		})
	}
	if clients.Wait(); count.Held() != limit-1 {
		t.Errorf("%d slots are held in the end, want %d", count.Held(), limit-1)
	}
}

func TestHowLongAnAnswerApplies(t *testing.T) {
	at := func(ms int) time.Time { return time.Unix(1_800_000_000, 0).Add(time.Duration(ms) * time.Millisecond) }
	for _, c := range []struct { // asked at 100, answered at 200
		name       string
		freed, now int
		fullSince  int64
		want       bool
	}{
		{"at once", 0, 200, 0, true},
		{"after 50 ms", 0, 250, 0, false},
		{"for the client that got it", 0, 900, at(200).UnixNano(), true},
		{"for a client that was refused later", 0, 900, at(800).UnixNano(), false},
		{"a connection ended while it was on its way", 150, 200, at(200).UnixNano(), false},
		{"the clock was set back", 0, -5000, 0, false},
	} {
		var a linkslots.Answer
		a.Outdate(at(c.freed))
		a.Record(at(100), at(200))
		if got := a.Applies(c.fullSince, at(c.now)); got != c.want {
			t.Errorf("%s: applies: %v, want %v", c.name, got, c.want)
		}
	}
}
