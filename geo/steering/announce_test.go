package steering

import (
	"testing"
	"time"
)

// TestAnnouncement follows one of five POPs through a day.
func TestAnnouncement(t *testing.T) {
	now := time.Unix(0, 0)
	var a Announcement
	well := Situation{State: Ready, Serves: true, Announcing: 4, InService: 5}
	ill := well
	ill.Serves = false
	alone := ill
	alone.Announcing = 2
	behind := ill
	behind.Before = 2
	cut := ill
	cut.Isolated = true
	last := well
	last.Announcing = 0
	lastFailing := last
	lastFailing.State = Failing
	maintenance := well
	maintenance.State = Maintenance
	for i, step := range []struct {
		after     time.Duration
		situation Situation
		announced bool
		blocked   bool
	}{
		{0, Situation{State: Starting}, false, false},
		{time.Second, well, false, false},
		{4 * time.Second, well, false, false},
		{time.Second, well, true, false},
		{time.Second, ill, true, false}, // it may be over soon
		{2 * time.Second, alone, true, true},
		{time.Second, cut, true, true},
		{time.Second, behind, true, true},
		{time.Second, ill, false, false},
		{10 * time.Second, well, false, false},
		{15 * time.Second, well, false, false},
		{5 * time.Second, well, true, false}, // 30 s after the withdrawal
		{time.Second, ill, true, false},
		{2 * time.Second, ill, false, false},
		{10 * time.Second, well, false, false},
		{49 * time.Second, well, false, false},
		{time.Second, well, true, false}, // a minute
		{time.Second, maintenance, false, false},
		{time.Second, well, false, false},
		{5 * time.Second, well, true, false}, // maintenance is no fault
		{time.Second, ill, true, false},
		{2 * time.Second, ill, false, false},
		{time.Second, last, true, false}, // no other POP announces the address
		{time.Second, ill, true, false},
		{2 * time.Second, ill, false, false},
		{time.Second, lastFailing, true, true},
	} {
		now = now.Add(step.after)
		if blocked := a.Update(step.situation, now); a.Announced != step.announced || blocked != step.blocked {
			t.Errorf("step %d: announced %v, blocked %v; want %v, %v", i, a.Announced, blocked, step.announced, step.blocked)
		}
	}
}

func TestPOPThatServesNoAppGivesWayToTheLastOneThatDoes(t *testing.T) {
	for name, test := range map[string]struct {
		situation Situation
		announced bool
	}{
		"another POP serves":        {Situation{State: Ready, Announcing: 1, Serving: 1, InService: 3}, false},
		"no other POP serves":       {Situation{State: Ready, Announcing: 1, Before: 1, InService: 3}, true},
		"it serves despite a fault": {Situation{State: Failing, Serves: true, Announcing: 1, Serving: 1, InService: 3}, true},
	} {
		a, now := Announcement{Announced: true}, time.Unix(0, 0)
		for ; now.Unix() < 10; now = now.Add(time.Second) {
			if a.Update(test.situation, now); !a.Announced {
				t.Fatalf("%s: withdrawn after %d s", name, now.Unix())
			}
		}
		if a.Update(test.situation, now); a.Announced != test.announced {
			t.Errorf("%s: announced %t", name, a.Announced)
		}
	}
}

func TestPauseEndsIfOnlyFaultyPOPsAnnounce(t *testing.T) {
	a, now := Announcement{pause: maxPause, pausedAt: time.Unix(0, 0)}, time.Unix(1, 0)
	if a.Update(Situation{State: Ready, Serves: true, Announcing: 1, Before: 1, InService: 2}, now); !a.Announced {
		t.Error("the only POP that can serve does not announce the address")
	}
}

func TestFaultyPOPsWaitToHearOfEachOther(t *testing.T) {
	a, s := Announcement{Announced: true}, Situation{State: Ready, Announcing: 4, Serving: 3, NotServing: 1, Before: 1, InService: 5}
	for second := range int64(8) {
		if a.Update(s, time.Unix(second, 0)); a.Announced != (second < 6) {
			t.Errorf("after %d s: announced %t", second, a.Announced)
		}
	}
}
