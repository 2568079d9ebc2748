package affinity_test

import (
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

func TestLookupEndsTheWaitWithTheSuccessorsAnswer(t *testing.T) {
	old, successor := newTable(100), newTable(100)
	bound, unbound := key("chat", 1), key("chat", 2)
	successor.Bind(bound, "", "web-1", t0)
	if old.AwaitsLookup(bound, t0) {
		t.Fatal("a client waits without an upgrade")
	}
	lookup := old.BeginLookup(t0)
	if !old.AwaitsLookup(bound, t0) || !old.AwaitsLookup(unbound, t0) {
		t.Fatal("a client does not wait for the successor")
	}
	lookup.Apply(successor.Answer(lookup.Pending(10, t0), t0), t0)
	if got, waits := old.Get(bound, t0), old.AwaitsLookup(unbound, t0); got != "web-1" || waits {
		t.Fatalf("the bound key has the backend %q; the other one waits: %t", got, waits)
	}

	successor.Bind(unbound, "", "web-2", t0) // while its client waits for a slot
	lookup.Apply(successor.Answer(lookup.Pending(10, t0), t0), t0)
	if got, pending := old.Get(unbound, t0), lookup.Pending(10, t0); got != "web-2" || len(pending) > 0 {
		t.Errorf("the later binding has the backend %q, and %d keys are pending", got, len(pending))
	}
}

func TestLookupWaitsOnlyWhileAnAnswerIsLikely(t *testing.T) {
	for name, c := range map[string]struct {
		servesAt, answersUntil, waitsUntil int // seconds; the answers ask for patience
	}{
		"the successor never serves":             {servesAt: 99, waitsUntil: 10},
		"it never answers":                       {servesAt: 3, waitsUntil: 5},
		"it dies while it awaits the other POPs": {servesAt: 3, answersUntil: 11, waitsUntil: 14},
	} {
		old := newTable(100)
		lookup := old.BeginLookup(t0)
		for second := range 20 {
			now := t0.Add(time.Duration(second) * time.Second)
			if waits := old.AwaitsLookup(key("chat", 1), now); waits != (second <= c.waitsUntil) {
				t.Errorf("%s: the client waits after %d s: %t", name, second, waits)
			}
			if second >= c.servesAt && len(lookup.Pending(10, now)) > 0 && second <= c.answersUntil {
				lookup.Apply(affinity.Answer{}, now)
			}
		}
	}
}

func TestLookupHoldsAKeyThatComesLongAfterTheHandover(t *testing.T) {
	old := newTable(100)
	old.BeginLookup(t0).Pending(10, t0.Add(time.Second))
	if !old.AwaitsLookup(key("chat", 1), t0.Add(time.Hour)) {
		t.Error("the client does not wait")
	}
}

func TestLookupHoldsKeysAgainWhenASuccessorAnswersAgain(t *testing.T) {
	old, late := newTable(100), t0.Add(time.Minute)
	lookup := old.BeginLookup(t0)
	old.AwaitsLookup(key("chat", 1), t0)
	lookup.Pending(10, t0) // the next handover takes long
	if old.AwaitsLookup(key("chat", 2), late) {
		t.Fatal("a client waits for a silent successor")
	}
	old.Bind(key("chat", 2), "", "web-1", late)
	if pending := lookup.Pending(10, late); len(pending) > 0 {
		lookup.Apply(newTable(100).Answer(pending, late), late)
	}
	if !old.AwaitsLookup(key("chat", 3), late) {
		t.Error("a client does not wait for the successor that has answered")
	}
}
