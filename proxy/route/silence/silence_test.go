package silence_test

import (
	"slices"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/route/silence"
	"pgregory.net/rapid"
)

const ms = time.Millisecond

func TestPatienceFollowsTheRoundTrip(t *testing.T) {
	var s silence.State
	for _, c := range []struct{ rtt, want time.Duration }{
		{time.Second, 425 * ms}, // a connect with a lost packet
		{0, 50*ms + 1},
		{80 * ms, 170 * ms},
		{0, 140 * ms},
	} {
		if s.Measure(c.rtt); s.Patience() != c.want {
			t.Errorf("after a connect of %v the patience is %v, want %v", c.rtt, s.Patience(), c.want)
		}
	}
}

// event is a step of a doubt. Its time counts from the packet that was overdue.
type event struct {
	silence.Step
	at    time.Duration
	stage silence.Stage
}

// unanswered returns all steps of a doubt that gets no answer.
func unanswered(rtt, timeout time.Duration) (events []event) {
	var s silence.State
	s.Measure(rtt)
	doubt, at := s.BeginDoubt(silence.Path{Timeout: timeout}, 0), s.Patience()
	for step, goesOn := doubt.Next(); goesOn; step, goesOn = doubt.Next() {
		events = append(events, event{step, at, s.Stage()})
		at += step.Pause
	}
	return events
}

func TestDoubtWithTheDefaults(t *testing.T) {
	events := unanswered(80*ms, 2*time.Second)
	var probes, failures []time.Duration
	began := map[silence.Stage]time.Duration{}
	for _, e := range slices.Backward(events) {
		began[e.stage] = e.at
	}
	for _, e := range events {
		if e.Probe > 0 {
			probes = append(probes, e.at/ms)
		}
		if e.Fails {
			failures = append(failures, e.at/ms)
		}
	}
	if began[silence.InDoubt] != 170*ms || began[silence.Silent] != 340*ms || began[silence.Lost] != 2*time.Second {
		t.Errorf("the stages begin at %v", began)
	}
	if want := []time.Duration{170, 420, 670}; !slices.Equal(probes[:3], want) {
		t.Errorf("the first probes are at %d ms, want %d", probes[:3], want)
	}
	if want := []time.Duration{2000, 2250, 2500, 2750, 3000, 3250, 4250, 5250}; !slices.Equal(failures[:8], want) {
		t.Errorf("the first failed connects are at %d ms, want %d", failures[:8], want)
	}
	if last := events[len(events)-1].at; last < 61*time.Second || last > 62*time.Second {
		t.Errorf("the last step is at %v, want a minute after the backend is lost", last)
	}
}

func TestLawsOfADoubt(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rtt := time.Duration(rapid.IntRange(0, 899).Draw(t, "rtt")) * ms
		timeout := time.Duration(rapid.IntRange(1, 90_000).Draw(t, "timeout")) * ms
		var probeEnds []time.Duration
		var firstAfterStall time.Duration
		for _, e := range unanswered(rtt, timeout) {
			isStallOver := firstAfterStall > 0 && e.at > firstAfterStall+rtt // that probe has had time for its answer
			if e.stage == silence.Lost && (!isStallOver || e.at < timeout) || e.Fails && e.stage != silence.Lost {
				t.Fatalf("too early: %+v", e)
			}
			if e.Pause <= 0 {
				t.Fatalf("no pause: %+v", e)
			}
			if e.Probe == 0 {
				continue
			}
			if firstAfterStall == 0 && e.at >= silence.HarmlessStall {
				firstAfterStall = e.at
			}
			probeEnds = slices.DeleteFunc(append(probeEnds, e.at+e.Probe), func(end time.Duration) bool { return end <= e.at })
			if len(probeEnds) > 17 {
				t.Fatalf("%d probes are open at %v", len(probeEnds), e.at)
			}
		}
	})
}

func TestLinkOutlastsTheBackoffOfTCP(t *testing.T) {
	var s silence.State
	for _, rtt := range []time.Duration{ms, 80 * ms, 300 * ms} {
		s.Measure(rtt)
		for first := 2 * rtt; first < time.Second; first += ms { // the first retransmission
			sent := first
			for pause := 200*ms + rtt; sent < silence.HarmlessStall; pause *= 2 {
				sent += pause
			}
			if lostAfter := s.LostAfter(silence.Path{Timeout: 2 * time.Second, IsLink: true}); sent+rtt >= lostAfter {
				t.Fatalf("at %v, the answer comes after %v, but the link is lost after %v", rtt, sent+rtt, lostAfter)
			}
		}
	}
}

func TestAnswerEndsOnlyItsDoubt(t *testing.T) {
	var s silence.State
	first := s.BeginDoubt(silence.Path{}, 0)
	if s.BeginDoubt(silence.Path{}, 0) != nil {
		t.Error("there are two doubts at a time")
	}
	s.Heard()
	second := s.BeginDoubt(silence.Path{}, 0)
	if _, goesOn := first.Next(); goesOn || first.ShouldReadmit() {
		t.Error("the first doubt goes on, or readmits a backend that it has not ejected")
	}
	if first.End(); s.Stage() != silence.InDoubt {
		t.Error("the first doubt has ended the second")
	}
	for s.Stage() != silence.Lost {
		second.Next()
	}
	if second.ShouldReadmit() {
		t.Error("the backend is readmitted without an answer")
	}
	if s.Heard(); !second.ShouldReadmit() || s.Stage() != silence.Answers {
		t.Error("an answer has not readmitted the backend")
	}
}

func TestAdvice(t *testing.T) {
	const proceed, hold, swap, giveUp = silence.Proceed, silence.Hold, silence.Swap, silence.GiveUp
	free, bound := silence.Client{HasAttempt: true}, silence.Client{IsBound: true, HasAttempt: true}
	for name, c := range map[string]struct {
		client  silence.Client
		other   silence.Alternative
		byStage [silence.Lost + 1]silence.Action
	}{
		"beside an equal backend":   {free, silence.EqualBackend, [...]silence.Action{proceed, hold, swap, swap, swap}},
		"beside a standby":          {free, silence.AnyBackend, [...]silence.Action{proceed, hold, hold, proceed, giveUp}},
		"with a session":            {bound, silence.EqualBackend, [...]silence.Action{proceed, hold, hold, proceed, giveUp}},
		"in its last attempt":       {silence.Client{}, silence.AnyBackend, [...]silence.Action{proceed, hold, hold, proceed, proceed}},
		"at the app's only backend": {free, silence.NoAlternative, [...]silence.Action{proceed, proceed, proceed, proceed, proceed}},
	} {
		for stage, want := range c.byStage {
			if got := c.client.Advise(silence.Stage(stage), c.other); got != want {
				t.Errorf("a client %s gets action %d in stage %d, want %d", name, got, stage, want)
			}
		}
	}
}

func TestWhichReadIsRepeated(t *testing.T) {
	for name, c := range map[string]struct {
		read silence.Read
		want bool
	}{
		"its backend is lost":       {silence.Read{Stage: silence.Lost, Other: silence.AnyBackend, Unanswered: time.Second}, true},
		"it may only stall":         {silence.Read{Stage: silence.TimedOut, Other: silence.EqualBackend, Unanswered: time.Second}, false},
		"the listen queue is full":  {silence.Read{Stage: silence.Lost, Other: silence.EqualBackend, Unanswered: 100 * ms}, false},
		"it has nowhere to go":      {silence.Read{Stage: silence.Lost, Unanswered: time.Minute}, false},
		"its link is replaced":      {silence.Read{HasNewLink: true, Unanswered: 2 * time.Second}, true},
		"that link may only stall":  {silence.Read{HasNewLink: true, Unanswered: 1900 * ms}, false},
		"its link is the only link": {silence.Read{Other: silence.EqualBackend, Unanswered: time.Minute}, false},
	} {
		if got := c.read.ShouldRepeat(2 * time.Second); got != c.want {
			t.Errorf("%s: repeated is %v", name, got)
		}
	}
}

// counter counts the calls of one wait.
type counter struct {
	silence.Wait
	began, reviewed time.Time
	isExcused       bool // the backend has answered since
	looks           int
}

func (c *counter) Announce()                     {}
func (c *counter) Look(time.Duration, time.Time) { c.looks++ }
func (c *counter) Review(now time.Time) bool     { c.reviewed = now; return false }

func TestEachWaitGetsOneLookAndAReviewEachSecond(t *testing.T) {
	const patience = 50 * ms
	rapid.Check(t, func(t *rapid.T) {
		var waits silence.Waits
		var open []*counter
		var now, tickAt time.Time
		var isTicking bool
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				c := &counter{began: now, reviewed: now}
				c.Waiter, open = c, append(open, c)
				waits.Look(now, patience)
				if needsTicks := waits.Add(&c.Wait, now, patience); needsTicks == isTicking {
					t.Fatalf("it ticks: %v, but Add returns %v", isTicking, needsTicks)
				} else if needsTicks {
					isTicking, tickAt = true, now.Add(silence.TickInterval)
				}
			},
			"remove": func(t *rapid.T) {
				if len(open) == 0 {
					return
				}
				i, isAnswered := rapid.IntRange(0, len(open)-1).Draw(t, "index"), rapid.Bool().Draw(t, "isAnswered")
				waits.Remove(&open[i].Wait, isAnswered)
				open[i].Waiter = nil // a later call panics
				open = slices.Delete(open, i, i+1)
				for _, c := range open {
					c.isExcused = c.isExcused || isAnswered && c.looks == 0
				}
			},
			"pass": func(t *rapid.T) {
				now = now.Add(time.Duration(rapid.IntRange(1, 400).Draw(t, "ms")) * ms)
				for ; isTicking && !tickAt.After(now); tickAt = tickAt.Add(silence.TickInterval) {
					isTicking = waits.Tick(tickAt, patience)
				}
			},
			"": func(t *rapid.T) {
				for _, c := range open {
					age := now.Sub(c.began)
					mayLook, mustLook := !c.isExcused && age >= patience, !c.isExcused && age >= patience+silence.TickInterval
					if c.looks > 1 || c.looks == 1 && !mayLook || c.looks == 0 && mustLook || now.Sub(c.reviewed) > time.Second {
						t.Fatalf("after %v: %+v", age, c)
					}
				}
			},
		})
	})
}
