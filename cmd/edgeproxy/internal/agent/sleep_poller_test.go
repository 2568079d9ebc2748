package agent

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/mesh/wake"
	"github.com/rs/zerolog"
)

func TestPollerReturnsToThePreferredPOPOnlyWithTheHeartbeats(t *testing.T) {
	preferred, second := newFakePOP(t), newFakePOP(t)
	preferred.known, second.known = true, true
	cfg := configOf(preferred, second)
	a, err := New(cfg, zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	a.cfg.Sleep = &Sleep{After: time.Minute}
	p := poller{agent: a, pops: a.pops}
	defer p.close()
	p.pops.failedAt[0] = time.Now().Add(-2 * retryPreferredAfter)
	a.popInUse.Store(1)
	p.follow(t.Context(), wake.MustStart, "")
	const question = "POST /api/v1/sleep/a"
	eventually(t, "two questions", func() bool { return second.count(question) > 1 })
	if n := preferred.count(question); n > 0 {
		t.Fatalf("%d questions to the POP that takes no heartbeats", n)
	}
	a.popInUse.Store(0)
	eventually(t, "a question to the preferred POP", func() bool { return preferred.count(question) > 0 })
}
